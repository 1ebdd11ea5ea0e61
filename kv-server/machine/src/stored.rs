//! The log's own formats for the types that the machine shares with the client protocol.
//!
//! A field of such a type has `#[serde(with = "stored")]`, so its bytes come from this file, and not from the protocol. The
//! definitions are serde's remote derives: no value is converted, and a new field or variant of the protocol does not
//! compile until it has a format here.

use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{
    Access, Attach, AuthError, Condition, FollowPhase, Increment, Increments, KeyRange, Operation,
    Permission, Relation, SourceConfig, SourceKind, Standby, Switched, Test, Transaction, TxnOptions,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::stored;

/// Type of the protocol that has a format in the log.
pub(crate) trait Format: Sized {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

pub(crate) fn serialize<T: Format, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.write(serializer)
}

pub(crate) fn deserialize<'de, T: Format, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::read(deserializer)
}

/// Value in its format, where no field can have the attribute.
#[derive(Debug)]
pub(crate) struct Stored<T>(pub(crate) T);

impl<T: Format> Serialize for Stored<&T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.write(serializer)
    }
}

impl<'de, T: Format> Deserialize<'de> for Stored<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::read(deserializer).map(Self)
    }
}

impl<T: Format> Format for Option<T> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_ref().map(Stored).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::deserialize(deserializer)?.map(|Stored(value)| value))
    }
}

impl<T: Format> Format for Vec<T> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(Stored))
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Vec::deserialize(deserializer)?.into_iter().map(|Stored(value)| value).collect())
    }
}

impl<T: Format> Format for Box<T> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        T::write(self, serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::read(deserializer).map(Self::new)
    }
}

impl<T: Format> Format for (Bytes, T) {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.0, Stored(&self.1)).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (name, Stored(value)) = Deserialize::deserialize(deserializer)?;
        Ok((name, value))
    }
}

/// Gives each type the format of its remote derive.
macro_rules! formats {
    ($($type:ty => $format:ty,)*) => {$(
        impl Format for $type {
            fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                <$format>::serialize(self, serializer)
            }

            fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <$format>::deserialize(deserializer)
            }
        }
    )*};
}

formats! {
    KeyRange => KeyRangeFormat,
    Transaction => TransactionFormat,
    Condition => ConditionFormat,
    Operation => OperationFormat,
    TxnOptions => TxnOptionsFormat,
    Permission => PermissionFormat,
    AuthError => AuthErrorFormat,
    Standby => StandbyFormat,
    SourceConfig => SourceConfigFormat,
    FollowPhase => FollowPhaseFormat,
    Switched => SwitchedFormat,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "KeyRange")]
struct KeyRangeFormat {
    #[serde(rename = "f")]
    from: Bytes,
    #[serde(rename = "t")]
    to: Option<Bytes>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Transaction")]
struct TransactionFormat {
    #[serde(rename = "i", with = "stored")]
    when: Vec<Condition>,
    #[serde(rename = "t", with = "stored")]
    then: Vec<Operation>,
    #[serde(rename = "e", with = "stored")]
    otherwise: Option<Vec<Operation>>,
    #[serde(rename = "g")]
    grant_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Condition")]
struct ConditionFormat {
    #[serde(rename = "k")]
    key: Bytes,
    #[serde(rename = "r", with = "RelationFormat")]
    relation: Relation,
    #[serde(rename = "t", with = "TestFormat")]
    test: Test,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Relation")]
enum RelationFormat {
    #[serde(rename = "=")]
    Equal,
    #[serde(rename = "!")]
    NotEqual,
    #[serde(rename = "<")]
    Less,
    #[serde(rename = ">")]
    Greater,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Test")]
enum TestFormat {
    #[serde(rename = "v")]
    Value(Bytes),
    #[serde(rename = "c")]
    Created(u64),
    #[serde(rename = "m")]
    Modified(u64),
    #[serde(rename = "n")]
    Version(u64),
    #[serde(rename = "l")]
    Lease(u64),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Operation")]
enum OperationFormat {
    #[serde(rename = "g")]
    Get {
        #[serde(rename = "k", with = "stored")]
        keys: KeyRange,
        #[serde(rename = "n")]
        limit: u32,
    },
    #[serde(rename = "p")]
    Put {
        #[serde(rename = "k")]
        key: Bytes,
        #[serde(rename = "v")]
        value: Bytes,
        #[serde(rename = "l", with = "AttachFormat")]
        lease: Attach,
    },
    #[serde(rename = "d")]
    Delete {
        #[serde(rename = "k", with = "stored")]
        keys: KeyRange,
    },
    #[serde(rename = "r")]
    Revoke {
        #[serde(rename = "l")]
        lease: u64,
    },
    #[serde(rename = "t")]
    Nested(#[serde(with = "stored")] Transaction),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Attach")]
enum AttachFormat {
    #[serde(rename = "n")]
    None,
    #[serde(rename = "k")]
    Keep,
    #[serde(rename = "l")]
    To(u64),
    #[serde(rename = "g")]
    New,
    #[serde(rename(serialize = "n"), skip_deserializing)]
    Auto,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "TxnOptions")]
struct TxnOptionsFormat {
    #[serde(rename = "r", with = "stored")]
    ranges: Vec<(Bytes, KeyRange)>,
    #[serde(rename = "l")]
    lease: Option<u64>,
}

/// An [`Increment`] is not exhaustive, so it is converted.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum IncrementsFormat {
    /// The form of format level 9. It is used whenever it suffices, so that all versions compute the same digest.
    Plain(Vec<(Bytes, i64)>),
    Full(Vec<IncrementFormat>),
}

#[derive(Serialize, Deserialize)]
struct IncrementFormat {
    #[serde(rename = "k")]
    key: Bytes,
    #[serde(rename = "b")]
    by: i64,
    #[serde(rename = "l")]
    min: Option<i64>,
    #[serde(rename = "h")]
    max: Option<i64>,
    #[serde(rename = "t")]
    ttl_ms: Option<u64>,
}

impl From<Increment> for IncrementFormat {
    fn from(Increment { key, by, min, max, ttl_ms, .. }: Increment) -> Self {
        Self { key, by, min, max, ttl_ms }
    }
}

impl From<IncrementFormat> for Increment {
    fn from(IncrementFormat { key, by, min, max, ttl_ms }: IncrementFormat) -> Self {
        Self::new(key, by).min(min).max(max).ttl(ttl_ms.map(Duration::from_millis))
    }
}

impl Format for Increments {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let format = if self.are_plain() {
            IncrementsFormat::Plain(self.pairs())
        } else {
            IncrementsFormat::Full(self.0.iter().cloned().map(IncrementFormat::from).collect())
        };
        format.serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(match IncrementsFormat::deserialize(deserializer)? {
            IncrementsFormat::Plain(pairs) => {
                pairs.into_iter().map(|(key, by)| Increment::new(key, by)).collect()
            }
            IncrementsFormat::Full(increments) => increments.into_iter().map(Increment::from).collect(),
        }))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Permission")]
struct PermissionFormat {
    #[serde(rename = "k", with = "stored")]
    keys: KeyRange,
    #[serde(rename = "a", with = "AccessFormat")]
    access: Access,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Access")]
enum AccessFormat {
    #[serde(rename = "r")]
    Read,
    #[serde(rename = "w")]
    Write,
    #[serde(rename = "b")]
    ReadWrite,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "AuthError")]
enum AuthErrorFormat {
    #[serde(rename = "nu")]
    RootUserMissing,
    #[serde(rename = "nr")]
    RootRoleMissing,
    #[serde(rename = "ux")]
    UserExists,
    #[serde(rename = "ue")]
    UserEmpty,
    #[serde(rename = "un")]
    UserNotFound,
    #[serde(rename = "rx")]
    RoleExists,
    #[serde(rename = "rn")]
    RoleNotFound,
    #[serde(rename = "re")]
    RoleEmpty,
    #[serde(rename = "af")]
    Failed,
    #[serde(rename = "pd")]
    PermissionDenied,
    #[serde(rename = "rg")]
    RoleNotGranted,
    #[serde(rename = "pg")]
    PermissionNotGranted,
    #[serde(rename = "ne")]
    NotEnabled,
    #[serde(rename = "it")]
    InvalidToken,
    #[serde(rename = "im")]
    InvalidManagement,
    #[serde(rename = "l")]
    Limit,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Standby")]
enum StandbyFormat {
    Follows,
    Fenced,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SourceConfig")]
struct SourceConfigFormat {
    #[serde(with = "SourceKindFormat")]
    kind: SourceKind,
    endpoints: Vec<String>,
    authorities: Option<Bytes>,
    certificate: Option<Bytes>,
    private_key: Option<Bytes>,
    user: Option<String>,
    password: Option<String>,
    key_file: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SourceKind")]
enum SourceKindFormat {
    Etcd,
    Cluster,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "FollowPhase")]
enum FollowPhaseFormat {
    Following,
    Switching,
    Ready,
    Halted(String),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Switched")]
struct SwitchedFormat {
    cluster: u128,
    revision: u64,
    was_forced: bool,
}
