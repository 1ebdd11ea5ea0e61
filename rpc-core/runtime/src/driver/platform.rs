//! Clocks, UDP sockets and the usage of the process, as far as they differ between operating systems.

#[cfg(all(any(target_os = "linux", target_os = "android"), not(kv_portable)))]
mod linux;
#[cfg(not(all(any(target_os = "linux", target_os = "android"), not(kv_portable))))]
mod portable;

#[cfg(all(any(target_os = "linux", target_os = "android"), not(kv_portable)))]
pub(super) use self::linux::*;
#[cfg(not(all(any(target_os = "linux", target_os = "android"), not(kv_portable))))]
pub(super) use self::portable::*;
