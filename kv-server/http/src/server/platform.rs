//! Buffers of TCP sockets, whose measurement and limits differ between operating systems.

mod linux;

pub(super) use self::linux::*;
