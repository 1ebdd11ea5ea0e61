//! Users, sockets and files of this process, as far as they differ between operating systems.

mod linux;

pub(crate) use self::linux::*;
