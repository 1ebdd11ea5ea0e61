//! Entry points of the service, with one module for each of its traits. Each entry point admits a request, and passes
//! the module that does the work the state that it needs. Those that end in `_for` also serve the HTTP port.
//!
//! Writes, sessions and etcd's transactions have their entry points next to their work, in `keys`.

mod cluster;
mod keys;
mod node;
mod users;
