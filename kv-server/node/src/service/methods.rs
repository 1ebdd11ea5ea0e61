//! Entry points of the service. Each one admits a request, and passes the module that does the work the state that it needs.
//!
//! Plain writes and etcd's transactions have their entry points next to their work, in `keys::write` and `keys::txn`.

mod cluster;
mod keys;
mod store;
mod users;
