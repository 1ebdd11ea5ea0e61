//! Members of etcd's cluster.
//!
//! The database lists them, but after a restore with the tools of etcd 3.4, it still lists those of the backup. So the
//! log counts where it is whole, and otherwise the ids that Raft has stored.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use prost::Message;
use serde::Deserialize;

use super::log::Log;
use crate::reader::{invalid, unreadable};
use crate::{META, Reader};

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
    is_promotion: bool,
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
    const UPDATE: i32 = 2;
    const ADD_LEARNER: i32 = 3;
}

/// Raft's ids of the members, which the database has since etcd 3.5.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    voters: Vec<u64>,
    learners: Vec<u64>,
}

/// Returns the members after the committed entries. The database has those up to `applied`.
pub(super) fn find(reader: &mut Reader, log: &Log, applied: u64) -> io::Result<Vec<Member>> {
    let stored = stored(reader)?;
    let mut roster = Roster::default();
    let mut known = 0;
    if !log.is_whole {
        roster.members.clone_from(&stored);
        if let Some(Configuration { voters, learners }) = configuration(reader)? {
            roster.members.retain(|id, _| voters.contains(id) || learners.contains(id));
        }
        known = applied;
    }
    let is_due = |index: u64| index > known && index <= log.committed.max(applied);
    for entry in log.member_changes.iter().filter(|entry| is_due(entry.index)) {
        roster.apply(&Change::decode(&entry.data[..]).map_err(unreadable)?)?;
    }

    let mut members: Vec<Member> = roster.members.into_values().collect();
    for member in members.iter_mut().filter(|member| member.name.is_empty()) {
        member.name = stored.get(&member.id).map(|it| it.name.clone()).unwrap_or_default();
    }
    Ok(members)
}

#[derive(Default)]
struct Roster {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
}

impl Roster {
    /// Applies a change, unless etcd refuses it.
    fn apply(&mut self, change: &Change) -> io::Result<()> {
        if change.kind == Change::REMOVE {
            self.removed.extend(self.members.remove(&change.id).map(|member| member.id));
            return Ok(());
        }
        let described: Member = json(&change.member)?;
        let has_its_url =
            |other: &Member| other.peer_urls.iter().any(|url| described.peer_urls.contains(url));
        let is_url_taken = self.members.values().any(|other| other.id != change.id && has_its_url(other));
        match (change.kind, self.members.get_mut(&change.id)) {
            (Change::ADD, Some(member)) if described.is_promotion => member.is_learner = false,
            (Change::UPDATE, Some(member)) if !is_url_taken => member.peer_urls = described.peer_urls,
            (Change::ADD | Change::ADD_LEARNER, None)
                if !described.is_promotion && !is_url_taken && !self.removed.contains(&change.id) =>
            {
                self.members.insert(change.id, described);
            }
            _ => {}
        }
        Ok(())
    }
}

fn stored(reader: &mut Reader) -> io::Result<BTreeMap<u64, Member>> {
    let mut members = BTreeMap::new();
    reader.database.each(b"members", &mut |_, value| {
        let member: Member = json(value)?;
        members.insert(member.id, member);
        Ok(())
    })?;
    Ok(members)
}

fn configuration(reader: &mut Reader) -> io::Result<Option<Configuration>> {
    let mut found = None;
    reader.database.each(META, &mut |key, value| {
        if key == b"confState" {
            found = Some(json(value)?);
        }
        Ok(())
    })?;
    Ok(found)
}

fn json<'a, T: Deserialize<'a>>(text: &'a [u8]) -> io::Result<T> {
    serde_json::from_slice(text).map_err(|error| invalid(&format!("its list of members is damaged: {error}")))
}

/// Reads `null`, which Go writes for an empty list.
fn or_default<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
