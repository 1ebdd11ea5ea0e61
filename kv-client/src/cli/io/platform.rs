//! Syncs of whole folders and the end of pipes, which differ between operating systems.

mod linux;

pub(crate) use self::linux::*;
