//! Exchange of a descriptor, which differs between operating systems.

mod linux;

pub(crate) use self::linux::*;
