//! Support for earlier releases: methods for their programs, and watches in their clusters.

mod plain_changes;
mod port_hooks;
