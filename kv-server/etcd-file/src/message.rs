//! Messages in the buckets, in the encoding of Protocol Buffers.

/// Key at one revision.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyValue {
    /// Key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// Revision of the write that created the key.
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    /// Revision of the last write.
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    /// Number of writes since the key was created.
    #[prost(int64, tag = "4")]
    pub version: i64,
    /// Value.
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
    /// Lease of the key, or 0.
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

/// Lease.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Lease {
    /// Id.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Time to live in seconds.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
}

/// User.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct User {
    /// Name.
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// Hash of the password, as text that names its method. etcd knows only bcrypt, and refuses a login against
    /// any other.
    #[prost(bytes = "vec", tag = "2")]
    pub password: Vec<u8>,
    /// Names of the roles, in ascending order.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub roles: Vec<Vec<u8>>,
    /// Options; `None` for a user that was added before etcd 3.4.
    #[prost(message, optional, tag = "4")]
    pub options: Option<UserOptions>,
    /// Public key of the user, or empty. etcd does not know this field, and ignores it.
    #[prost(bytes = "vec", tag = "7301")]
    pub public_key: Vec<u8>,
}

/// Options of a user.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct UserOptions {
    /// The user cannot log in with a password, whatever its hash is.
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

/// Role.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct Role {
    /// Name.
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// Permissions in the order of their keys.
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}

/// Permission of a role.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct Permission {
    /// [`Permission::READ`], [`Permission::WRITE`] or [`Permission::READ_WRITE`].
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// First key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// Key after the last one. Empty for the first key alone, and one byte 0 if the range has no end.
    #[prost(bytes = "vec", tag = "3")]
    pub range_end: Vec<u8>,
}

impl Permission {
    /// Kind that allows reads.
    pub const READ: i32 = 0;
    /// Kind that allows writes.
    pub const WRITE: i32 = 1;
    /// Kind that allows both.
    pub const READ_WRITE: i32 = 2;
}
