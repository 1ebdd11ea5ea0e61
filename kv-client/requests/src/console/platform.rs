//! Limits, signals and folders of this process, as far as they differ between operating systems.

mod linux;

pub(super) use self::linux::*;
