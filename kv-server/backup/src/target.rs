//! Storage for backups: a flat set of named objects that never change.

use std::fmt;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::BoxFuture;

pub use self::folder::Folder;
pub use self::memory::Memory;

mod folder;
mod memory;

/// Result of an operation of a [`Target`]. The text of an error is a sentence for the operator, without secrets.
pub type Reply<'a, T> = BoxFuture<'a, io::Result<T>>;

/// Folder, bucket or memory with named objects. Its `Display` is the address that the operator gave.
///
/// Names consist of ASCII letters, digits, `-` and `.`, with `/` between their parts. An operation may be dropped at
/// any moment, and then has its whole effect or none.
pub trait Target: fmt::Display + Send + Sync + 'static {
    /// Stores an object durably. Readers see all of it or nothing.
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> Reply<'a, ()>;

    /// Returns the bytes of an object in `range`, or fewer if it ends earlier. The range begins within the object.
    /// Fails with `NotFound` if there is no such object.
    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Reply<'a, Bytes>;

    /// Returns what is directly in a folder, in any order. `folder` is empty for the top, and has no `/` at its end.
    /// A folder that does not exist is empty.
    fn list<'a>(&'a self, folder: &'a str) -> Reply<'a, Listing>;

    /// Removes an object if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> Reply<'a, ()>;
}

/// Contents of a folder, with the last part of each name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Folders within it.
    pub folders: Vec<String>,
    /// Objects within it.
    pub objects: Vec<Object>,
}

/// Object in a [`Listing`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Last part of its name.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
}

/// Maximum size of an object in bytes. A larger piece of a backup has several objects.
pub const OBJECT_SIZE_MAX: usize = 16 * 1024 * 1024;
