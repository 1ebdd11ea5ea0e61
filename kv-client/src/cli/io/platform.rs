//! Syncs of whole folders and the end of pipes, which differ between operating systems.

#[cfg(all(target_os = "linux", not(kv_portable)))]
mod linux;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
mod portable;

#[cfg(all(target_os = "linux", not(kv_portable)))]
pub(crate) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
pub(crate) use self::portable::*;
