//! The command of a client in any of its formats. Each begins with its own first byte.

pub(super) mod key_command;

use bytes::Bytes;

use super::etcd_txn::encoding;
use super::levels::LEVEL_TXN;
use super::native_txn::TransactionCommand;
use super::{FORMAT_TRANSACTION, KeyCommand, auth, decode_as, native_txn};
use crate::txn::Txn;

/// Command without its digest and its sender.
pub(super) enum Decoded {
    /// Format 1: a change of keys.
    Keys(KeyCommand),
    /// Format 2: the store's own transactions, and commands about leases, users, alarms and the history.
    Native(TransactionCommand),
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
        match decode_as(FORMAT_TRANSACTION, bytes) {
            Some(command) => Self::Native(command),
            None => KeyCommand::decode(bytes).map_or(Self::Unknown, Self::Keys),
        }
    }

    /// Returns whether the command may change keys, or grant or revoke a lease.
    pub(super) fn writes_keys(&self) -> bool {
        match self {
            Self::Native(command) => {
                matches!(
                    command,
                    TransactionCommand::Transaction(_)
                        | TransactionCommand::With(..)
                        | TransactionCommand::Increment(..)
                )
            }
            Self::Keys(_) | Self::Etcd(_) | Self::Unknown => true,
        }
    }

    /// Returns whether the command is allowed while the disk or the quota is full.
    pub(super) fn frees_space(&self) -> bool {
        match self {
            Self::Etcd(txn) => txn.frees_space(),
            Self::Native(
                TransactionCommand::Transaction(transaction) | TransactionCommand::With(transaction, _),
            ) => native_txn::frees_space(transaction),
            Self::Native(TransactionCommand::Auth(command)) => auth::frees_space(command),
            Self::Native(TransactionCommand::Compact(_) | TransactionCommand::Alarms(_))
            | Self::Keys(KeyCommand::Delete { .. }) => true,
            Self::Keys(KeyCommand::Txn { changes, .. }) => {
                !changes.is_empty() && changes.iter().all(|(_, value)| value.is_none())
            }
            Self::Native(TransactionCommand::Renew(_) | TransactionCommand::Increment(..))
            | Self::Keys(_)
            | Self::Unknown => false,
        }
    }
}
