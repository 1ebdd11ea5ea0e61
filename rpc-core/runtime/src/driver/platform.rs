//! Clocks, UDP sockets and the usage of the process, as far as they differ between operating systems.

mod linux;

pub(super) use self::linux::*;
