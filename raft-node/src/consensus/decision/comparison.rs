//! Finds the side with the newest writes when two histories meet, so that an operator knows what a choice gives up.

use std::fmt;

use super::facts::Facts;
use super::report::Report;
use super::verdict::Decision;
use crate::storage::ancestry::Ancestry;

/// This node's data beside that of another one. It has no current revisions, so it stays the same while one side serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Address of the other node.
    pub address: String,
    /// Side that has all writes of the other one.
    pub newest: Newest,
    own: Side,
    other: Side,
}

/// Side that has all writes of the other one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Newest {
    /// This node.
    Own,
    /// The other node.
    Other,
    /// They have the same data.
    Both,
    /// Each may have writes that the other lacks.
    Neither,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Side {
    ancestry: Option<Ancestry>,
    has_writes: bool,
}

impl Comparison {
    /// Compares this node with the most advanced node of the cluster that has caused `decision`, if one has.
    pub(crate) fn of(facts: &Facts<'_>, decision: &Decision) -> Option<Self> {
        let own = &facts.own;
        let cluster = decision.other_cluster()?;
        let peer = facts.heard().filter(|peer| peer.cluster == Some(cluster)).max_by_key(|peer| {
            // Members that serve take turns at being ahead, so the address chooses among them.
            let revision = if peer.info.serves { u64::MAX } else { peer.info.revision };
            (revision, peer.place())
        })?;
        let newest = match (includes(own, peer), includes(peer, own)) {
            (true, true) => Newest::Both,
            (true, false) => Newest::Own,
            (false, true) => Newest::Other,
            (false, false) => Newest::Neither,
        };
        let side =
            |node: &Report| Side { ancestry: node.info.ancestry.clone(), has_writes: node.info.has_writes };
        Some(Self { address: peer.place().to_owned(), newest, own: side(own), other: side(peer) })
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, newest, own, other } = self;
        match newest {
            Newest::Own => {
                write!(f, "This node has the newest data, and {address} has an older or empty state")
            }
            Newest::Other => {
                write!(f, "{address} has the newest data, and this node has an older or empty state")
            }
            Newest::Both => write!(f, "This node and {address} have the same data"),
            Newest::Neither => {
                write!(
                    f,
                    "Each side may have writes that the other lacks: this node {own}; {address} {other}"
                )
            }
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ancestry {
            Some(began) if self.has_writes => write!(f, "was {began}, and has taken writes since"),
            Some(began) => write!(f, "was {began}, and has taken no writes since"),
            None => f.write_str("has a cluster that an earlier version began"),
        }
    }
}

/// Returns whether `newer` is known to have all writes of `older`.
fn includes(newer: &Report, older: &Report) -> bool {
    if older.cluster.is_none() || older.is_blank() {
        return true;
    }
    // Entries that are only in its log may be writes beyond its revision.
    let has_applied_all = older.info.last_entry.is_none_or(|last| last.position <= older.info.applied);
    if has_applied_all && !older.is_terse && began_after(newer, older.cluster, older.info.revision) {
        return true;
    }

    // Otherwise only the state with which `older` began can be placed.
    let Some(source) = older.source().filter(|_| !older.info.has_writes) else { return false };
    let continues_etcd = matches!(
        (newer.predecessor(), older.predecessor()),
        (Some(late), Some(early)) if late.cluster == early.cluster && late.position() > early.position()
    );
    let is_origin = source.cluster.is_some() && source.cluster == newer.cluster;
    newer.source() == Some(source)
        || continues_etcd
        || is_origin && newer.info.revision >= source.revision
        || began_after(newer, source.cluster, source.revision)
}

/// Returns whether `node` was restored from `cluster` at `revision` or later.
fn began_after(node: &Report, cluster: Option<u128>, revision: u64) -> bool {
    cluster.is_some()
        && node.source().is_some_and(|source| source.cluster == cluster && source.revision >= revision)
}
