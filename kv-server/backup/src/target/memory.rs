//! Target in memory, for simulations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::ready;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::{Listing, Object, Reply, Target};

/// Target that answers at once.
#[derive(Debug, Default)]
pub struct Memory {
    objects: Mutex<BTreeMap<String, Bytes>>,
    unreadable: Mutex<BTreeSet<String>>,
}

impl Memory {
    /// Returns the objects by their names.
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock()
    }

    /// Returns the names of the objects whose download fails, as on a bad sector.
    pub fn unreadable(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.unreadable.lock()
    }
}

impl Target for Memory {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> Reply<'a, ()> {
        self.objects().insert(name.to_owned(), content);
        Box::pin(ready(Ok(())))
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Reply<'a, Bytes> {
        if self.unreadable().contains(name) {
            return Box::pin(ready(Err(io::Error::other("bad sector"))));
        }
        let part = |object: &Bytes| object.slice(range.start as usize..object.len().min(range.end as usize));
        Box::pin(ready(self.objects().get(name).map(part).ok_or_else(|| io::ErrorKind::NotFound.into())))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Reply<'a, Listing> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let mut folders = BTreeSet::new();
        let mut objects = Vec::new();
        for (name, content) in self.objects().iter() {
            let Some(name) = name.strip_prefix(&prefix) else { continue };
            match name.split_once('/') {
                Some((folder, _)) => folders.extend([folder.to_owned()]),
                None => objects.push(Object { name: name.to_owned(), size: content.len() as u64 }),
            }
        }
        Box::pin(ready(Ok(Listing { folders: folders.into_iter().collect(), objects })))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Reply<'a, ()> {
        self.objects().remove(name);
        Box::pin(ready(Ok(())))
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("memory")
    }
}
