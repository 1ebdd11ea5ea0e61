//! Service `peers` and its messages. The decoder enforces the limits, so larger messages are not fully read.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;

use rpc_core_calls::rpc::{Ctx, Never};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::crdt::Stamp;

/// Maximum number of known nodes. Entries of more nodes are refused until some are removed.
pub const NODES_MAX: usize = 1_024;
/// Maximum number of tombstones. Above it the oldest ones are removed.
pub const TOMBSTONES_MAX: usize = 1_024;
/// Maximum number of addresses per node.
pub const ADDRESSES_MAX: usize = 8;
/// Maximum number of services per node.
pub const SERVICES_MAX: usize = 64;
/// Maximum length of a service's name in bytes.
pub const SERVICE_NAME_SIZE_MAX: usize = 128;
/// Maximum number of entries in each direction of one exchange.
pub const ENTRIES_MAX: usize = 128;

/// Number of buckets in a digest. It fits into one datagram.
pub(super) const BUCKETS: usize = 32;

/// Name of the service.
pub(super) const PATH: &str = "peers";

/// Merges two copies of the set of known endpoints.
#[rpc_core_macros::service(name = "peers")]
pub trait Peers {
    /// Returns the entries' stamps in the buckets where the callee's digest differs from the caller's.
    #[rpc(idempotent)]
    async fn digest(&self, ctx: Ctx, digest: Digest) -> Result<Difference, Never>;

    /// Accepts entries from the caller and returns the requested ones.
    #[rpc(idempotent)]
    async fn exchange(&self, ctx: Ctx, news: News) -> Result<Exchanged, Never>;
}

/// Node in the set of endpoints. The id stays the same when the node restarts or moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Information that a node publishes about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Advertisement {
    /// Changes when the process of the node restarts.
    pub epoch: u64,
    /// Names of the node's services: at most [`SERVICES_MAX`], each up to [`SERVICE_NAME_SIZE_MAX`] bytes.
    #[serde(deserialize_with = "service_names")]
    pub services: BTreeSet<String>,
    /// Whether the node accepts calls.
    pub state: State,
    /// Addresses of the node, best first, sent as text. At most [`ADDRESSES_MAX`].
    #[serde(serialize_with = "address_texts", deserialize_with = "address_list")]
    pub addresses: Vec<SocketAddr>,
}

impl From<SocketAddr> for Advertisement {
    /// Creates an advertisement with only an address.
    fn from(address: SocketAddr) -> Self {
        Self { addresses: vec![address], ..Self::default() }
    }
}

impl Advertisement {
    /// Checks the limits, and that other nodes can use the addresses.
    pub(super) fn check(&self) -> Result<(), Reason> {
        let useless = |address: &SocketAddr| address.ip().is_unspecified() || address.port() == 0;
        if self.addresses.len() > ADDRESSES_MAX {
            Err(Reason::TooManyAddresses)
        } else if self.addresses.iter().any(useless) {
            Err(Reason::UselessAddress)
        } else if self.services.len() > SERVICES_MAX {
            Err(Reason::TooManyServices)
        } else if self.services.iter().any(|name| name.len() > SERVICE_NAME_SIZE_MAX) {
            Err(Reason::LongServiceName)
        } else {
            Ok(())
        }
    }
}

/// State of a node, encoded as a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub enum State {
    /// The node accepts calls.
    #[default]
    Serving,
    /// The node is about to stop and refuses new calls.
    Draining,
    /// State unknown to this version.
    Other(u8),
}

impl From<u8> for State {
    fn from(number: u8) -> Self {
        match number {
            0 => Self::Serving,
            1 => Self::Draining,
            other => Self::Other(other),
        }
    }
}

impl From<State> for u8 {
    fn from(state: State) -> Self {
        match state {
            State::Serving => 0,
            State::Draining => 1,
            State::Other(number) => number,
        }
    }
}

/// Digest of the caller's copy: [`crate::crdt::LwwMap::digest`] in 32 buckets by node id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// Hashes, one per bucket.
    #[serde(deserialize_with = "at_most::<_, _, BUCKETS>")]
    pub buckets: Vec<u64>,
}

/// Buckets in which two copies differ, with the callee's stamps in them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// Indexes of the buckets that differ.
    #[serde(deserialize_with = "at_most::<_, _, BUCKETS>")]
    pub buckets: Vec<u32>,
    /// Stamp of the last write for each node in these buckets.
    #[serde(deserialize_with = "at_most::<_, _, { NODES_MAX + TOMBSTONES_MAX }>")]
    pub stamps: Vec<(NodeId, Stamp)>,
}

/// Entries that the callee lacks, and ids of those that the caller lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct News {
    /// Entries that the callee lacks.
    #[serde(deserialize_with = "at_most::<_, _, ENTRIES_MAX>")]
    pub entries: Vec<Entry>,
    /// Nodes whose entries the caller requests.
    #[serde(deserialize_with = "at_most::<_, _, ENTRIES_MAX>")]
    pub wanted: Vec<NodeId>,
}

/// Answer to [`News`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchanged {
    /// Requested entries, if they are known.
    #[serde(deserialize_with = "at_most::<_, _, ENTRIES_MAX>")]
    pub entries: Vec<Entry>,
    /// Entries that were refused, with the reasons.
    #[serde(deserialize_with = "at_most::<_, _, ENTRIES_MAX>")]
    pub refused: Vec<RefusedEntry>,
}

/// Last advertisement of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Node that wrote the entry.
    pub node: NodeId,
    /// Time of the write by the node's own clock. The later entry wins.
    pub stamp: Stamp,
    /// Age in milliseconds, by the clocks of the nodes that stored the entry.
    pub age_ms: u64,
    /// Advertisement; `None` if the node left.
    pub advertisement: Option<Advertisement>,
}

/// Entry that was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedEntry {
    /// Node of the entry.
    pub node: NodeId,
    /// Reason for the refusal.
    pub reason: Reason,
}

/// Reason why an entry is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Reason {
    /// The limit [`NODES_MAX`] is reached.
    #[error("too many nodes are known")]
    TooManyNodes,
    /// The entry has more than [`ADDRESSES_MAX`] addresses.
    #[error("too many addresses")]
    TooManyAddresses,
    /// An address has no host or port.
    #[error("an address without host or port")]
    UselessAddress,
    /// The entry has more than [`SERVICES_MAX`] services.
    #[error("too many services")]
    TooManyServices,
    /// The name of a service is longer than [`SERVICE_NAME_SIZE_MAX`] bytes.
    #[error("the name of a service is too long")]
    LongServiceName,
    /// The clock of the writer is more than [`super::AHEAD_MAX`] ahead.
    #[error("written by a clock that is far ahead")]
    FarAhead,
    /// Reason unknown to this version.
    #[serde(other)]
    #[error("refused")]
    Other,
}

fn address_texts<S: Serializer>(addresses: &[SocketAddr], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(addresses.iter().map(ToString::to_string))
}

fn address_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SocketAddr>, D::Error> {
    let texts: Vec<String> = at_most::<_, _, ADDRESSES_MAX>(deserializer)?;
    texts.iter().map(|text| text.parse().map_err(D::Error::custom)).collect()
}

fn service_names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<String>, D::Error> {
    Ok(at_most::<_, _, SERVICES_MAX>(deserializer)?.into_iter().collect())
}

/// Decodes a list of at most `MAX` items. Fails at the first item above the limit.
fn at_most<'de, D, T, const MAX: usize>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    deserializer.deserialize_seq(AtMost::<T, MAX>(PhantomData))
}

struct AtMost<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for AtMost<T, MAX> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of at most {MAX} items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
        // No capacity is reserved, so a false length cannot cause a large allocation.
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            if list.len() == MAX {
                return Err(A::Error::invalid_length(MAX + 1, &self));
            }
            list.push(item);
        }
        Ok(list)
    }
}
