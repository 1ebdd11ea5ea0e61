//! Syncs of whole folders, the end of pipes, and the processes of a job, which differ between operating systems.

mod family;
#[cfg(all(target_os = "linux", not(kv_portable)))]
mod linux;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
mod portable;

pub(crate) use self::family::{Group, Process, has_children};
#[cfg(all(target_os = "linux", not(kv_portable)))]
pub(crate) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
pub(crate) use self::portable::*;
