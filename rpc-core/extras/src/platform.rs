//! Permissions and durability of files, which differ between Unix and Windows.

mod unix;

pub(crate) use self::unix::*;
