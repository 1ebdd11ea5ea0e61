//! The command of a client in any of its formats. Each begins with its own first byte.

pub(super) mod key_command;

use bytes::Bytes;

use super::auth::{self, AuthCommand};
use super::etcd_txn::encoding;
use super::levels::LEVEL_TXN;
use super::native_txn::{self, Commit, TransactionCommand};
use super::{FORMAT_TRANSACTION, KeyCommand, alarms, decode_as};
use crate::txn::Txn;

/// Command without its digest and its sender.
pub(super) enum Decoded {
    /// Format 1: a change of keys.
    Keys(KeyCommand),
    /// Format 2, as are the next four: a transaction of the store's own API.
    Native(Commit),
    Renew(Vec<u64>),
    Compact(u64),
    Auth(AuthCommand),
    Alarms(alarms::Change),
    /// Format 6: a transaction with etcd's semantics.
    Etcd(Txn),
    /// Bytes that the machine refuses.
    Unknown,
}

impl Decoded {
    pub(super) fn decode(bytes: &Bytes, level: u8) -> Self {
        if let Some(txn) = encoding::decode(bytes) {
            return if level >= LEVEL_TXN { Self::Etcd(txn) } else { Self::Unknown };
        }
        match decode_as::<TransactionCommand>(FORMAT_TRANSACTION, bytes) {
            Some(command) => command.into(),
            None => KeyCommand::decode(bytes).map_or(Self::Unknown, Self::Keys),
        }
    }

    /// Returns whether the command may change keys, or grant or revoke a lease.
    pub(super) fn writes_keys(&self) -> bool {
        match self {
            Self::Keys(_) | Self::Native(_) | Self::Etcd(_) | Self::Unknown => true,
            Self::Renew(_) | Self::Compact(_) | Self::Auth(_) | Self::Alarms(_) => false,
        }
    }

    /// Returns whether the command is allowed while the disk or the quota is full.
    pub(super) fn frees_space(&self) -> bool {
        match self {
            Self::Etcd(txn) => txn.frees_space(),
            Self::Native(commit) => {
                commit.increments.is_empty() && native_txn::frees_space(&commit.transaction)
            }
            Self::Auth(command) => auth::frees_space(command),
            Self::Compact(_) | Self::Alarms(_) | Self::Keys(KeyCommand::Delete { .. }) => true,
            Self::Keys(KeyCommand::Txn { changes, .. }) => {
                !changes.is_empty() && changes.iter().all(|(_, value)| value.is_none())
            }
            Self::Renew(_) | Self::Keys(_) | Self::Unknown => false,
        }
    }
}

impl From<TransactionCommand> for Decoded {
    fn from(command: TransactionCommand) -> Self {
        match command {
            TransactionCommand::Transaction(transaction) => Self::Native(transaction.into()),
            TransactionCommand::With(transaction, options) => {
                Self::Native(Commit { options: Some(options), ..transaction.into() })
            }
            TransactionCommand::Increment(transaction, options, increments) => {
                Self::Native(Commit { options, increments, ..transaction.into() })
            }
            TransactionCommand::Renew(leases) => Self::Renew(leases),
            TransactionCommand::Compact(revision) => Self::Compact(revision),
            TransactionCommand::Auth(command) => Self::Auth(command),
            TransactionCommand::Alarms(change) => Self::Alarms(change),
        }
    }
}
