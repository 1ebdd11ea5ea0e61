//! Users, sockets and files of this process, as far as they differ between operating systems.

#[cfg(all(target_os = "linux", not(kv_portable)))]
mod linux;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
mod portable;

#[cfg(all(target_os = "linux", not(kv_portable)))]
pub(crate) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
pub(crate) use self::portable::*;
