//! Buffers of TCP sockets, whose measurement and limits differ between operating systems.

#[cfg(all(target_os = "linux", not(kv_portable)))]
mod linux;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
mod portable;

#[cfg(all(target_os = "linux", not(kv_portable)))]
pub(super) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
pub(super) use self::portable::*;
