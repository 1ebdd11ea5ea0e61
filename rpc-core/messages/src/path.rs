//! Names of methods (`service.method`, nested as `root.sub.method`), and the 30-bit ids that are sent
//! instead.

use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// Id of a method on the wire: FNV-1a (32 bits) of its full name, with the two highest bits cleared so that
/// it is four bytes as a varint. A peer cannot be built with two names that have the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MethodId(pub u32);

impl MethodId {
    /// Returns the id of the method with the full name `name`.
    pub const fn of(name: &str) -> Self {
        Self(fnv1a(FNV_OFFSET, name.as_bytes()) & ID_MASK)
    }
}

/// Location of a service: the empty path, or names joined by dots.
#[derive(Clone)]
pub struct Path {
    name: Arc<str>,
    /// Hash of `name` and the following dot, so that a call hashes only the method's own name.
    state: u32,
    /// Cache shared by all clones of this path.
    known: Arc<Mutex<Known>>,
}

/// Cache of earlier look-ups at a path, with at most [`NAMES_MAX`] of each kind.
#[derive(Default)]
struct Known {
    /// Full names of methods.
    names: Vec<(MethodId, Arc<str>)>,
    /// Paths directly below this one.
    paths: Vec<Path>,
}

impl Path {
    /// Returns the root path.
    pub fn root() -> Self {
        Self { name: "".into(), state: FNV_OFFSET, known: Arc::default() }
    }

    /// Returns the path `name` below this one. The result is cached, together with its own cache.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        let mut known = self.known();
        if let Some(path) = known.paths.iter().find(|path| self.is_name_of(&path.name, name)) {
            return path.clone();
        }
        let full = self.name_of(name);
        let state = fnv1a(fnv1a(FNV_OFFSET, full.as_bytes()), b".");
        let path = Self { name: full.into(), state, known: Arc::default() };
        if known.paths.len() < NAMES_MAX {
            known.paths.push(path.clone());
        }
        path
    }

    /// Returns the id of `method` at this path.
    pub fn method(&self, method: &str) -> MethodId {
        MethodId(fnv1a(self.state, method.as_bytes()) & ID_MASK)
    }

    /// Returns the full name of `method` at this path.
    pub fn name_of(&self, method: &str) -> String {
        if self.name.is_empty() { method.to_owned() } else { format!("{}.{method}", self.name) }
    }

    /// Returns the id and the full name of `method` at this path. The name is cached, so a repeated call does
    /// not allocate it.
    pub fn resolve(&self, method: &str) -> (MethodId, Arc<str>) {
        let id = self.method(method);
        let names = &mut self.known().names;
        // Two names may have the same id.
        let known = |(other, name): &&(MethodId, Arc<str>)| *other == id && self.is_name_of(name, method);
        if let Some((_, name)) = names.iter().find(known) {
            return (id, Arc::clone(name));
        }
        let name: Arc<str> = self.name_of(method).into();
        if names.len() < NAMES_MAX {
            names.push((id, Arc::clone(&name)));
        }
        (id, name)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    fn is_name_of(&self, name: &str, method: &str) -> bool {
        let path_size = if self.name.is_empty() { 0 } else { self.name.len() + 1 };
        name.len() == path_size + method.len() && name.ends_with(method)
    }
}

/// Maximum number of cached names. The cache is searched linearly, so it is no larger than a typical service.
const NAMES_MAX: usize = 32;

impl PartialEq for Path {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Path {}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

const FNV_OFFSET: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;
const ID_MASK: u32 = 0x3fff_ffff;

const fn fnv1a(mut hash: u32, bytes: &[u8]) -> u32 {
    let mut index = 0;
    while index < bytes.len() {
        hash = (hash ^ bytes[index] as u32).wrapping_mul(FNV_PRIME);
        index += 1;
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joined_path_names_and_hashes_as_the_full_name() {
        let path = Path::root().join("root").join("sub");
        assert_eq!(path.name_of("add"), "root.sub.add");
        assert_eq!(path.method("add"), MethodId::of("root.sub.add"));
        assert_eq!(Path::root().method("ping"), MethodId::of("ping"));
    }

    #[test]
    fn names_are_remembered_and_told_apart() {
        for path in [Path::root(), Path::root().join("root")] {
            for method in ["add", "dad.add", "add"] {
                assert_eq!(path.resolve(method), (path.method(method), path.name_of(method).into()));
            }
            let (_, first) = path.resolve("add");
            assert!(Arc::ptr_eq(&first, &path.clone().resolve("add").1));
            (0..100).for_each(|index| drop(path.resolve(&format!("method{index}"))));
            assert_eq!(*path.resolve("method99").1, path.name_of("method99"));
            assert_eq!(path.known().names.len(), NAMES_MAX);
        }
    }

    #[test]
    fn paths_are_remembered_with_their_names() {
        let root = Path::root();
        let (_, name) = root.join("calc").resolve("add");
        assert!(Arc::ptr_eq(&name, &root.join("calc").resolve("add").1));
        assert_eq!(root.join("alc").name_of("add"), "alc.add");
        (0..100).for_each(|index| drop(root.join(&format!("path{index}"))));
        assert_eq!(root.join("path99").name_of("add"), "path99.add");
        assert_eq!(root.known().paths.len(), NAMES_MAX);
    }
}
