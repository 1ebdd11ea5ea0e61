//! Support for earlier releases: methods for their programs.

mod port_hooks;
