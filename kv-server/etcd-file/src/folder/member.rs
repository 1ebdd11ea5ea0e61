//! Forms in which etcd's files describe members.

use std::io;

use prost::Message;
use serde::Deserialize;

use crate::reader::invalid;

/// Member, in the JSON of etcd's database and log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Id.
    pub id: u64,
    /// Empty until the member has started.
    pub name: String,
    /// URLs for other members.
    #[serde(rename = "peerURLs", deserialize_with = "or_default")]
    pub peer_urls: Vec<String>,
    /// The member has no vote.
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
    /// Only in the change that gives a learner its vote.
    #[serde(rename = "isPromote")]
    pub(super) is_promotion: bool,
}

impl Member {
    /// Returns a member as `--initial-cluster` names it, without an id.
    pub fn listed(name: String, peer_urls: Vec<String>) -> Self {
        Self { name, peer_urls, ..Self::default() }
    }
}

/// Entry that changes the members.
#[derive(Message)]
pub(super) struct Change {
    #[prost(int32, tag = "2")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) id: u64,
    /// JSON of a [`Member`].
    #[prost(bytes = "vec", tag = "4")]
    pub(super) member: Vec<u8>,
}

impl Change {
    pub(super) const ADD: i32 = 0;
    pub(super) const REMOVE: i32 = 1;
    pub(super) const UPDATE: i32 = 2;
    pub(super) const ADD_LEARNER: i32 = 3;
}

/// Raft's ids of the members: a message in snapshots, and JSON in the database.
#[derive(Clone, Deserialize, Message)]
#[serde(default)]
pub(super) struct Configuration {
    #[prost(uint64, repeated, tag = "1")]
    pub(super) voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub(super) learners: Vec<u64>,
}

impl Configuration {
    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().chain(&self.learners).copied()
    }
}

/// Parses an id that is the name of an item.
pub(super) fn hex_id(name: &[u8]) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(name).ok()?, 16).ok()
}

pub(super) fn json<'a, T: Deserialize<'a>>(text: &'a [u8]) -> io::Result<T> {
    serde_json::from_slice(text).map_err(|error| invalid(&format!("its list of members is damaged: {error}")))
}

/// Reads `null`, which Go writes for an empty list.
fn or_default<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
