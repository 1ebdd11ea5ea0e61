//! Decides whether a node bootstraps (*founds*) a cluster, joins, resumes, waits, refuses to start, or leaves.
//!
//! [`decide`] has no I/O and no memory. A node calls it again whenever it hears another one, for as long as it runs.
//!
//! ```text
//! restore, recover        -> folder   \
//! run, etcd's flags, size -> settings  -> decide -> found | join | resume | wait | refuse | leave -> cause and advice
//! introductions           -> reports  /
//! ```
//!
//! A node asks the members in its settings and its membership, and every caller that it does not expect. The
//! answer has the other node's cluster, ancestry and members, whether it has writes, and whether it has a
//! quorum. A cluster *claims* a node if it has a member with the address that the node gives as its own.
//! Reaching the port is not enough, because host names can be outdated.
//!
//! | folder | what the node hears | decision |
//! | --- | --- | --- |
//! | empty | a listed node has a cluster, or a cluster claims it | join |
//! | | all listed nodes are empty, with the same list and token, and none has met a cluster with data, or all have set data aside | the lowest id founds |
//! | | the same, but one has an objection: evidence of an earlier cluster outside its folder | wait for the order to start over |
//! | restored | a cluster with a quorum that began with the same state | leave, and join it |
//! | | a premature cluster | treat it as an empty node, or wait if it may have more writes |
//! | | any other cluster with a quorum | refuse, and from then on need the word of all members |
//! | | another restored state, or a lower id that is restored or silent | wait |
//! | | none of these | resume, as a cluster of one |
//! | member | a copy of itself at its address, or a node that has replaced it | refuse |
//! | | a committed change of the members that its own log contradicts | leave |
//! | | a member with other committed entries, which has the quorum or shows that this folder is an older copy | leave |
//! | | a takeover or a restore beside which it is premature | answer no client, also after a restart, and leave once that serves |
//! | | a successor that provably serves all its changes and more; or nothing of one that has superseded it before | refuse |
//! | | a stronger rival with a quorum; as a lone founder without writes, any claim | leave |
//! | | without a leader: another cluster at most members' addresses, or its restored successor at one | refuse |
//! | | without a leader: another cluster at one member's address | wait, and answer no reads |
//! | | none of these | resume |
//!
//! - **Refuse** ends the process, and the folder stays usable. **Leave** also records that the folder never
//!   serves again. Without writes of its own, the node then starts again, sets the folder aside and rejoins.
//!   With writes, only an operator sets it aside. Either way the folder names the other cluster, so that the
//!   emptied node waits for that one, and founds none.
//! - **Rivals** are two clusters whose nodes list each other, or of which one claims all voters of the other.
//!   Both compute the same order: a successor that has grown wins, then the claimant, then the one with
//!   writes, the restored one, and the larger one.
//! - **Proof of inclusion.** Changes of users, roles and leases take no revision. So a restore records a fingerprint of its
//!   state, and a member of the source cluster reports its own once it has heard of that restore.
//! - **A premature cluster** has started at the address of a member of a takeover or a restore, without that data: its
//!   volume was not mounted, or had an old copy (`premature`).
//! - **Forks of one cluster.** An introduction has the position and a digest of the last entry and the last
//!   committed one, and the tip of the lineage (raft-node/STORAGE.md), which outlasts the log. Members whose
//!   logs contradict each other accept no Raft message from each other, so neither log is overwritten.
//! - **Restored folders are never merged.** One serves, and the others copy from it, so they need not be
//!   equal byte for byte.
//! - **A takeover of etcd is a restore** whose folder also names etcd's cluster, its voters, and the end of
//!   this member's log. The newest log of a majority has every committed entry. Nodes cast no votes here, so
//!   one serves only when it has heard all voters that any member's files or flags name (`takeover`). It holds
//!   clients back until most members have joined. `kv-server/etcd-file` reads the database and replays the
//!   rest of the write-ahead log.
//! - **`--force-new-cluster` is `recover` in place.** The node first resumes as a member, and gives its
//!   cluster up only if it finds no quorum.
//! - **Ancestry** is *founded*, or *restored from* a cluster, a revision and a digest. It never changes, so
//!   it is in each node's identity and not in the log, and needs no format level. Clusters that earlier
//!   versions began have none.
//! - **Addresses.** A node may route to a member wherever that one answers. The leader stores an address only
//!   if the member has it in its settings, or an operator has ordered it.

pub(crate) mod comparison;
mod empty;
pub(crate) mod facts;
mod member;
mod premature;
pub(crate) mod report;
mod restored;
pub(crate) mod survivors;
mod takeover;
#[cfg(test)]
mod tests;
pub(crate) mod verdict;

use self::facts::Facts;
pub(crate) use self::member::successor;
use self::verdict::Decision;
use crate::storage::identity::Transit;

/// Decides what a node does, from its folder, its settings, and what its peers say.
pub(crate) fn decide(facts: &Facts<'_>) -> Decision {
    match (facts.transit, facts.own.cluster) {
        (Some(Transit::Departed(departure)), _) => Decision::Leave(departure.clone()),
        (Some(Transit::Restored(restore)), _) => restored::decide(facts, restore),
        (_, Some(cluster)) => member::decide(facts, cluster),
        (_, None) => empty::decide(facts),
    }
}
