//! Names the side with the newest writes when two histories meet, so that an operator knows what a choice gives up.

use std::fmt;

use super::facts::Facts;
use super::report::Report;
use super::verdict::Decision;
use crate::storage::ancestry::Ancestry;
use crate::storage::history::Relation;

/// This node's data beside that of another one. Its text leaves the extents out, so it stays the same while one side serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Address of the other node.
    pub address: String,
    /// Relation of this node's data to the other's.
    pub relation: Relation,
    /// Amount of this node's data.
    pub own_extent: Extent,
    /// Amount of the other node's data.
    pub other_extent: Extent,
    /// One side was restored from the other, which has since made changes that take no revision.
    pub has_unversioned_changes: bool,
    own: Side,
    other: Side,
}

/// Amount of a node's data. It is only for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Number of versioned rows.
    pub key_count: u64,
    /// Revision of the applied state.
    pub revision: u64,
    /// Wall clock of that revision in milliseconds since the Unix epoch, if it is known.
    pub written_ms: Option<u64>,
    /// Number of log entries that the other fields do not include yet, as before a start.
    pub unapplied_count: u64,
}

impl Extent {
    fn of(node: &Report) -> Self {
        let info = &node.info;
        let log_end = info.last_entry.filter(|_| !info.serves).map_or(0, |last| last.position.index());
        Self {
            key_count: info.key_count,
            revision: info.revision,
            written_ms: info.written_ms,
            unapplied_count: log_end.saturating_sub(info.applied.index()),
        }
    }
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
        let members = || facts.heard().filter(|peer| peer.cluster == Some(cluster));
        // Members that serve take turns at being ahead, so the address chooses among them.
        let serving = members().filter(|peer| peer.info.serves).max_by_key(|peer| peer.place());
        let peer = serving.or_else(|| Report::newest(members()))?;

        let side =
            |node: &Report| Side { ancestry: node.info.ancestry.clone(), has_writes: node.info.has_writes };
        Some(Self {
            address: peer.place().to_owned(),
            relation: own.compare(peer),
            own_extent: Extent::of(own),
            other_extent: Extent::of(peer),
            has_unversioned_changes: lacks_unversioned(own, peer) || lacks_unversioned(peer, own),
            own: side(own),
            other: side(peer),
        })
    }
}

/// Returns whether `restored` is known to have begun with other unversioned rows than its `source` has now.
fn lacks_unversioned(restored: &Report, source: &Report) -> bool {
    let inherited = restored.info.ancestry.as_ref().and_then(|ancestry| ancestry.inherited);
    restored.source().is_some_and(|it| it.cluster == source.cluster)
        && inherited.zip(source.info.contents).is_some_and(|(began, now)| began.contents.digest != now.digest)
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, relation, own, other, .. } = self;
        match relation {
            Relation::Newer => {
                write!(f, "This node has the newest data, and {address} has an older or empty state")
            }
            Relation::Older => {
                write!(f, "{address} has the newest data, and this node has an older or empty state")
            }
            Relation::Same => write!(f, "This node and {address} have the same data"),
            Relation::Diverged => {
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
