//! The part of the decision that comes before a folder is opened. It has no I/O.
//!
//! etcd keeps all its data in `member/`, so scripts delete or replace that folder. A node keeps only a mark there, which
//! shows what a script has done.

use raft_node::life::Departure;

/// State of `member/` in a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberFolder {
    /// It is as the node has left it, which may be absent.
    Unchanged,
    /// The node's mark is gone.
    Deleted,
    /// It has the mark of another data folder, or of an earlier time.
    OtherMark,
    /// It has data of etcd that the operator means the node to serve.
    Etcd,
    /// etcd has run on it since the node began here, so each of them may have writes that the other lacks.
    Rival,
    /// The files of etcd that the node has taken over are gone. That is a clean-up, unless the cluster has removed the node.
    Cleared,
}

/// Step before a folder is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Open it as it is.
    Open,
    /// Set its data aside for this cause, and start empty.
    SetAside(String),
    /// Set its data aside if it has any, and import etcd's.
    TakeOver,
    /// Refuse it: the operator expects data that the node does not have.
    Refuse,
}

/// Decides what happens to a folder. With `rebuild`, the operator has given up its data.
pub fn decide(member: MemberFolder, departure: Option<Departure>, rebuild: bool) -> Step {
    match (member, departure) {
        (MemberFolder::OtherMark | MemberFolder::Rival, _) => Step::Refuse,
        (MemberFolder::Etcd, _) => Step::TakeOver,
        (MemberFolder::Deleted, _) => {
            Step::SetAside("member/ was deleted, so this node starts empty".to_owned())
        }
        (MemberFolder::Unchanged | MemberFolder::Cleared, Some(departure))
            if rebuild || !departure.has_writes =>
        {
            Step::SetAside(departure.cause)
        }
        (MemberFolder::Unchanged | MemberFolder::Cleared, _) => Step::Open,
    }
}
