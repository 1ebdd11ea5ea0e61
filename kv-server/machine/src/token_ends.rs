//! Later ends of the tokens that are in use, since format level 7.
//!
//! A token has its first end in its text, which its client cannot be made to replace. So the state has the later one,
//! for all nodes and across restarts.
//!
//! ```text
//! 0x0c | first end u64 | name of the user             | later end u64 |
//! 0x0d | later end u64 | first end u64 | name         | 1 |
//! ```
//! Ends are seconds since 1970, in big-endian order. The second kind of row finds the tokens that have ended.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use raft_node::machine::{RowsRead, VersionedRows};
use serde::{Deserialize, Serialize};

use super::{CLASS_TOKEN, CLASS_TOKEN_END, FORMAT};

/// Name of a token. Those that a user got in the same second share it. Part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenId {
    /// Name of the user.
    #[serde(rename = "n")]
    pub user: String,
    /// End in the text of the token.
    #[serde(rename = "e")]
    pub first_end_s: u64,
}

/// Command that extends tokens. Part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extension {
    /// Wall clock of the node that has seen the tokens.
    #[serde(rename = "n")]
    pub now_s: u64,
    /// New end of the tokens.
    #[serde(rename = "e")]
    pub end_s: u64,
    /// At most [`EXTENDED_MAX`] tokens.
    #[serde(rename = "t")]
    pub tokens: Vec<TokenId>,
}

impl TokenId {
    fn encode(&self) -> Vec<u8> {
        [&self.first_end_s.to_be_bytes(), self.user.as_bytes()].concat()
    }
}

/// Returns the present end of a token.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn end_s(rows: &(impl RowsRead + ?Sized), token: &TokenId) -> io::Result<u64> {
    let Some(row) = rows.get(&token_row(&token.encode()))? else { return Ok(token.first_end_s) };
    row[..].try_into().map(u64::from_be_bytes).map_err(|_| damaged())
}

/// Extends tokens, and forgets some that have ended.
pub(super) fn extend(rows: &mut dyn VersionedRows, extension: &Extension) -> io::Result<()> {
    for token in &extension.tokens {
        let before = end_s(rows, token)?;
        // Another node may have extended it meanwhile.
        if before >= extension.end_s {
            continue;
        }
        let id = token.encode();
        if before != token.first_end_s {
            rows.delete(&end_row(before, &id))?;
        }
        rows.put(&token_row(&id), Bytes::copy_from_slice(&extension.end_s.to_be_bytes()))?;
        rows.put(&end_row(extension.end_s, &id), Bytes::from_static(&[FORMAT]))?;
    }
    forget_ended(rows, extension.now_s)
}

fn forget_ended(rows: &mut dyn VersionedRows, now_s: u64) -> io::Result<()> {
    let mut ended = Vec::new();
    rows.scan(&[CLASS_TOKEN_END], Some(&end_row(now_s, &[])), &mut |key, _| {
        ended.push(key);
        Ok(if ended.len() < FORGOTTEN_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    for key in ended {
        let id = key.get(1 + size_of::<u64>()..).ok_or_else(damaged)?;
        rows.delete(&token_row(id))?;
        rows.delete(&key)?;
    }
    Ok(())
}

fn token_row(id: &[u8]) -> Vec<u8> {
    [&[CLASS_TOKEN], id].concat()
}

fn end_row(end_s: u64, id: &[u8]) -> Vec<u8> {
    [&[CLASS_TOKEN_END][..], &end_s.to_be_bytes(), id].concat()
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the row of a token is damaged")
}

/// Maximum number of tokens in one command.
pub const EXTENDED_MAX: usize = 256;
/// Maximum number of tokens that one command forgets: more than it adds. Part of the log format.
const FORGOTTEN_MAX: usize = 512;
