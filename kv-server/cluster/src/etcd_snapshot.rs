//! The state of the store in a snapshot file of etcd, and the users of such a file in the store.
//!
//! Neither direction grants anything that the source did not: what the other side cannot express is left out.

mod password;
mod permission;
mod users;
mod write;

pub use self::users::EtcdUsers;
pub(crate) use self::write::write;
