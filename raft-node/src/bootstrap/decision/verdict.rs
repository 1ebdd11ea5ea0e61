//! Output of the decision, with a sentence for each cause.

use std::fmt;

use crate::storage::ancestry::Source;
use crate::storage::identity::{Departure, Home};

/// Next step of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Begin an empty cluster with the listed members, which have these incarnations, in the order of the list.
    Found(Vec<u128>),
    /// Get the data from a cluster that exists.
    Join(Join),
    /// Serve the data in the folder.
    Resume,
    /// Serve nothing, and keep asking.
    Wait(Wait),
    /// Stop. The folder may be right in another place, or at another time.
    Refuse(Refusal),
    /// Stop, and never serve this folder again.
    Leave(Departure),
}

impl Decision {
    /// Returns whether the node may serve clients once its Raft runs.
    pub(crate) fn may_serve(&self) -> bool {
        match self {
            Self::Found(_) | Self::Join(_) | Self::Resume => true,
            Self::Wait(
                Wait::Listening
                | Wait::Founder
                | Wait::Cluster
                | Wait::Founders(_)
                | Wait::Restorers(_)
                | Wait::Heirs(_)
                | Wait::Successor { .. }
                | Wait::OtherState(_)
                | Wait::Home(_),
            ) => true,
            Self::Wait(Wait::Premature { .. } | Wait::Disputed { .. }) | Self::Refuse(_) | Self::Leave(_) => {
                false
            }
        }
    }

    /// Returns the other cluster that keeps a folder from serving.
    pub(crate) fn rival(&self) -> Option<u128> {
        match self {
            Self::Wait(Wait::Disputed { cluster, .. } | Wait::Premature { cluster, .. })
            | Self::Refuse(Refusal::Superseded { cluster, .. } | Refusal::Foreign { other: cluster, .. }) => {
                Some(*cluster)
            }
            Self::Wait(Wait::OtherState(states)) | Self::Refuse(Refusal::OtherState(states)) => {
                states.cluster
            }
            _ => None,
        }
    }

    /// Returns the cluster whose data an operator must weigh against this node's.
    pub(super) fn other_cluster(&self) -> Option<u128> {
        match self {
            Self::Wait(Wait::Founders(absent) | Wait::Restorers(absent) | Wait::Heirs(absent)) => {
                absent.iter().find_map(|member| match member.obstacle {
                    Obstacle::Data(cluster) => Some(cluster),
                    _ => None,
                })
            }
            Self::Wait(Wait::Successor { cluster, .. }) => Some(*cluster),
            Self::Leave(departure) => Some(departure.home.cluster),
            _ => self.rival(),
        }
    }
}

/// Cluster that an empty node has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The cluster and its members.
    pub home: Home,
    /// Id of the node whose data is lost.
    pub lost: Option<u64>,
    /// Id of that node's member, if the cluster has told it.
    pub lost_member: Option<u64>,
    /// The node records the cluster, so that it founds no empty one in its place.
    pub is_remembered: bool,
    /// The cluster has a quorum, so it can change its members.
    pub serves: bool,
    /// The node takes its place without an operator.
    pub is_rejoin: bool,
    /// Nothing shows that the folder is the member's real one. A volume that is not mounted may have newer data.
    pub may_be_unmounted: bool,
}

/// Cause of a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The node has just started, and gives the others time to answer or to call.
    Listening,
    /// Another member is about to begin the cluster.
    Founder,
    /// The settings tell the node to join, and no cluster has answered.
    Cluster,
    /// These members keep a new cluster from forming.
    Founders(Vec<Absent>),
    /// A restore cannot begin to serve without these members.
    Restorers(Vec<Absent>),
    /// The data of etcd cannot be served without these members, which may have later writes.
    Heirs(Vec<Absent>),
    /// Another cluster has taken over from the same etcd already, and has no quorum.
    Successor {
        /// Address of its most advanced member that answers.
        address: String,
        /// That cluster.
        cluster: u128,
    },
    /// The node has begun a cluster without the data that another member has imported or restored. Raft keeps running.
    Premature {
        /// Address of that member.
        address: String,
        /// Its cluster.
        cluster: u128,
    },
    /// Another member was restored from another state, and neither has served.
    OtherState(OtherState),
    /// The cluster to which the node returns does not answer.
    Home(Home),
    /// The node has no leader, and another cluster serves in the place of a member. Raft keeps running.
    Disputed {
        /// Address of that member.
        address: String,
        /// The other cluster.
        cluster: u128,
    },
}

/// Listed member that a node waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Absent {
    /// Id in the list.
    pub number: u64,
    /// Address in the list.
    pub address: String,
    /// Reason why it does not count.
    pub obstacle: Obstacle,
}

/// Reason why a listed member does not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It does not answer.
    Silent,
    /// It has this id in its settings.
    Number(u64),
    /// It lists these ids.
    List(Vec<u64>),
    /// It has another cluster token.
    Token,
    /// It has the data of this cluster.
    Data(u128),
    /// It is empty, and remembers this cluster, which had data.
    KnowsCluster(u128),
    /// It is empty, and has this [objection](crate::startup::StartupSettings::objection).
    Objection(String),
    /// It is empty, and expects a restored member.
    AwaitsRestore,
    /// It has lost etcd's data, as too many others have.
    Empty,
}

impl Obstacle {
    /// Returns whether the order to start over removes it.
    pub fn yields_to_order(&self) -> bool {
        matches!(self, Self::KnowsCluster(_) | Self::Objection(_))
    }
}

/// Two members that were restored from different states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherState {
    pub(super) own: Source,
    pub(super) other: Source,
    /// Address and cluster of the other member.
    pub(super) address: String,
    pub(super) cluster: Option<u128>,
}

/// Cause of a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Members of another cluster run in the places of this one's.
    Foreign {
        /// Cluster of the folder.
        own: u128,
        /// The other cluster.
        other: u128,
        /// Ids of its nodes in their settings.
        members: Vec<u64>,
    },
    /// A restored cluster has taken the place of this one.
    Superseded {
        /// The restored cluster.
        cluster: u128,
        /// Address of one of its members.
        address: String,
    },
    /// As [`Refusal::Superseded`], but the member at this address no longer has the new cluster's data.
    SuccessorEmpty(String),
    /// The folder is older than the replacement of its node.
    Replaced {
        /// Id of the folder's node.
        id: u64,
        /// Id of the node that has replaced it.
        successor: u64,
    },
    /// Another copy of the folder runs at this address.
    Clone(String),
    /// Another member was restored from another state, and serves it.
    OtherState(OtherState),
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |absent: &[Absent]| absent.iter().map(Absent::to_string).collect::<Vec<_>>().join("; ");
        match self {
            Self::Listening => f.write_str("asking the other members"),
            Self::Founder => {
                f.write_str("waiting for another member to begin the cluster; its log says more")
            }
            Self::Cluster => f.write_str("this node is empty and waits to be added"),
            Self::Founders(absent) => write!(f, "no cluster yet: {}", list(absent)),
            Self::Restorers(absent) => write!(f, "the restored data is not served yet: {}", list(absent)),
            Self::Heirs(absent) => write!(f, "the data of etcd is not served yet: {}", list(absent)),
            Self::Successor { address, cluster } => write!(
                f,
                "the data of etcd is not served: {address} already continues the same etcd as cluster {cluster:032x}, \
                 which has no quorum"
            ),
            Self::Premature { address, .. } => write!(
                f,
                "this node does not serve: it has begun a cluster without the data that the member at {address} has"
            ),
            Self::OtherState(states) => states.fmt(f),
            Self::Home(Home { cluster, addresses, .. }) => write!(
                f,
                "this node is empty and belongs to cluster {cluster:032x}, which does not answer at {}",
                addresses.join(", ")
            ),
            Self::Disputed { address, cluster } => write!(
                f,
                "this node has no leader, and the member at {address} serves another cluster, {cluster:032x}"
            ),
        }
    }
}

impl fmt::Display for Absent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address.as_str() {
            "" => f.write_str("a member whose address is not known ")?,
            address => write!(f, "node {} at {address} ", self.number)?,
        }
        match &self.obstacle {
            Obstacle::Silent => f.write_str("does not answer"),
            Obstacle::Number(number) => write!(f, "says that it is node {number}"),
            Obstacle::List(list) => write!(f, "has another list of members: {list:?}"),
            Obstacle::Token => f.write_str("has another cluster token"),
            Obstacle::Data(cluster) => write!(f, "still has the data of cluster {cluster:032x}"),
            Obstacle::KnowsCluster(cluster) => {
                write!(f, "is empty, but has met cluster {cluster:032x} with data")
            }
            Obstacle::Objection(objection) => f.write_str(objection),
            Obstacle::AwaitsRestore => f.write_str("expects the data of a restore"),
            Obstacle::Empty => f.write_str("has no data of etcd"),
        }
    }
}

impl fmt::Display for OtherState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { own, other, address, .. } = self;
        write!(
            f,
            "the members were restored from different states: this node from {own}, and {address} from {other}"
        )
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Foreign { own, other, members } => write!(
                f,
                "this data belongs to cluster {own:032x}, but the listed members {members:?} to cluster \
                 {other:032x}: start with the data that belongs here, or with an empty folder"
            ),
            Self::Superseded { cluster, address } => write!(
                f,
                "this data belongs to a cluster that a restore has replaced: {address} has served the new cluster \
                 {cluster:032x}"
            ),
            Self::SuccessorEmpty(address) => write!(
                f,
                "this data belongs to a cluster that a restore has replaced. {address} has served the new cluster, but is \
                 empty now. First check that its volume is mounted"
            ),
            Self::Replaced { id, successor } => {
                write!(f, "this data is that of node {id}, which was replaced by node {successor}")
            }
            Self::Clone(address) => {
                write!(f, "this data is a copy of the folder of the member that runs at {address}")
            }
            Self::OtherState(states) => states.fmt(f),
        }
    }
}
