//! Members of etcd's cluster, from all of its files. No single source is reliable:
//!
//! | source | weakness |
//! | --- | --- |
//! | changes in the log | old ones are purged, and those that etcd refused look like the others |
//! | snapshots of Raft | a young member has none, and they lack the later changes |
//! | table in the database | before 3.5.20, a promoted member stays a learner; a restore with 3.4 keeps the backup's members |
//! | Raft's ids in the database | missing in 3.4; a restore keeps those of the backup |
//!
//! So the changes are applied to the newest snapshot, and the database settles what that leaves open. In doubt a member
//! votes: one too many makes a takeover wait, and one too few loses writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use prost::Message;

use super::log::Log;
use super::member::{Change, Configuration, Member, hex_id, json};
use super::snap::Snap;
use crate::reader::unreadable;
use crate::{META, Reader};

/// Present and former members, as one folder knows them.
#[derive(Debug, Default)]
pub(super) struct Roster {
    pub(super) members: BTreeMap<u64, Member>,
    pub(super) removed: BTreeSet<u64>,
    /// Every peer URL that a member had in any file, by its id.
    urls: BTreeMap<u64, BTreeSet<String>>,
    /// Voters that only the table has, if nothing else keeps this member from serving alone.
    unconfirmed: Vec<Member>,
}

impl Roster {
    /// Finds the members. The database has the entries up to `applied`, and the snapshots are in the folder `snaps`.
    pub(super) fn find(reader: &mut Reader, log: &Log, snaps: &Path, applied: u64) -> io::Result<Self> {
        let table = Table::read(reader, applied)?;
        let changes = Logged::all_in(log)?;
        let committed = log.committed.max(applied);

        // At the same index the file goes first, because it has the URLs too.
        let recorded = log.snaps.iter().filter(|snap| snap.index <= committed).cloned();
        let newest = recorded.chain(Snap::newest(snaps, committed)?).max_by_key(|snap| snap.index);
        let start = match newest.filter(|snap| snap.index.saturating_add(1) >= log.first) {
            Some(snap) => snap,
            None if log.is_whole() => Snap::default(),
            None => table.as_snap(),
        };

        let mut roster = Self::at(&start, &table, &changes);
        for change in changes.iter().filter(|change| change.index > start.index) {
            // Other members may have acted on a new vote before this one knew it to be committed.
            let counts =
                change.index <= committed || matches!(change.kind, Change::ADD | Change::ADD_LEARNER);
            let id = change.member.id;
            let has_existed = id == log.member
                || table.knows(id)
                || changes.iter().any(|later| later.member.id == id && later.member.is_promotion);
            if counts && (has_existed || !roster.refuses(change, &table)) {
                roster.apply(change);
            }
        }
        roster.reconcile(&table, log);

        let logged = changes.iter().map(|change| &change.member);
        for member in logged.chain(start.members.values()).filter(|member| !member.peer_urls.is_empty()) {
            roster.urls.entry(member.id).or_default().extend(member.peer_urls.iter().cloned());
        }
        Ok(roster)
    }

    /// Returns the members that may exist although the files do not confirm them. `listed` are those in the flags.
    pub(super) fn unconfirmed<'a>(&'a self, listed: &'a [Member]) -> Vec<&'a Member> {
        let mut unknown: Vec<&Member> = listed.iter().filter(|member| !self.has_known(member)).collect();
        // Flags outlive members, and once its log is purged, etcd keeps only the ids of those that it has removed.
        let forgotten = self.removed.iter().filter(|id| !self.urls.contains_key(id));
        if unknown.len() <= forgotten.count() {
            unknown.clear();
        }
        unknown.extend(self.unconfirmed.iter().filter(|member| !self.has_known(member)));
        unknown
    }

    /// Returns whether a member has the name of `other`, or has ever had its address.
    fn has_known(&self, other: &Member) -> bool {
        let present = self.members.values().flat_map(|member| &member.peer_urls);
        let mut urls = present.chain(self.urls.values().flatten());
        let has_name =
            !other.name.is_empty() && self.members.values().any(|member| member.name == other.name);
        has_name || urls.any(|url| other.peer_urls.iter().any(|it| address_of(it) == address_of(url)))
    }

    fn at(snap: &Snap, table: &Table, changes: &[Logged]) -> Self {
        let mut roster = Self { removed: snap.removed.clone(), ..Self::default() };
        for id in snap.configuration.ids() {
            let logged = changes.iter().map(|change| &change.member).find(|member| member.id == id);
            let described = snap.members.get(&id).or_else(|| table.members.get(&id)).or(logged);
            let mut member = described.cloned().unwrap_or_default();
            member.id = id;
            member.is_learner = !snap.configuration.voters.contains(&id);
            roster.members.insert(id, member);
        }
        roster
    }

    /// Returns whether etcd has refused to add a member of which there is no other trace.
    fn refuses(&self, change: &Logged, table: &Table) -> bool {
        if self.members.contains_key(&change.member.id) {
            return false;
        }
        // A flag can raise the limit of one learner, but a learner that is missed here has no say in a takeover.
        let is_second_learner = change.member.is_learner && self.members.values().any(|it| it.is_learner);
        let is_passed_over = change.index <= table.applied && table.configuration.is_some();
        is_second_learner || is_passed_over || self.is_url_taken(&change.member)
    }

    fn is_url_taken(&self, member: &Member) -> bool {
        let others = self.members.values().filter(|other| other.id != member.id);
        others.flat_map(|other| &other.peer_urls).any(|url| member.peer_urls.contains(url))
    }

    fn apply(&mut self, Logged { kind, member: described, .. }: &Logged) {
        let id = described.id;
        let is_url_taken = self.is_url_taken(described);
        match (*kind, self.members.get_mut(&id)) {
            (Change::REMOVE, Some(_)) => {
                self.members.remove(&id);
                self.removed.insert(id);
            }
            (Change::ADD, Some(member)) if described.is_promotion => member.is_learner = false,
            (Change::UPDATE, Some(member)) if !is_url_taken => {
                member.peer_urls.clone_from(&described.peer_urls)
            }
            (Change::ADD | Change::ADD_LEARNER, None)
                if !described.is_promotion && !self.removed.contains(&id) =>
            {
                self.members.insert(id, described.clone());
            }
            _ => {}
        }
    }

    /// Adds what only the database knows. It takes no vote away, because it may describe the cluster of a backup.
    fn reconcile(&mut self, table: &Table, log: &Log) {
        self.removed.extend(table.removed.iter().filter(|id| !self.members.contains_key(id)));
        for stored in table.members.values().filter(|stored| !self.removed.contains(&stored.id)) {
            match self.members.get_mut(&stored.id) {
                Some(member) => {
                    member.is_learner &= !table.votes(stored);
                    if !stored.name.is_empty() {
                        member.name.clone_from(&stored.name);
                    }
                }
                // The log has all that the database has applied, so this is a member of a backup.
                None if log.is_whole() && table.applied <= log.last.index => {}
                None if table.has_raft_voter(stored.id) => {
                    self.members.insert(stored.id, Member { is_learner: false, ..stored.clone() });
                }
                None if !stored.is_learner => self.unconfirmed.push(stored.clone()),
                None => {}
            }
        }

        if self.members.values().filter(|member| !member.is_learner).count() > 1 {
            // The other voters are asked, and name any that this folder lacks.
            self.unconfirmed.clear();
        }
    }
}

/// Change in the log. For a removal, `member` has only the id.
struct Logged {
    index: u64,
    kind: i32,
    member: Member,
}

impl Logged {
    fn all_in(log: &Log) -> io::Result<Vec<Self>> {
        let mut changes = Vec::new();
        for entry in &log.member_changes {
            let Change { kind, id, member } = Change::decode(&entry.data[..]).map_err(unreadable)?;
            let member = if kind == Change::REMOVE { Member::default() } else { json(&member)? };
            changes.push(Self { index: entry.index, kind, member: Member { id, ..member } });
        }
        Ok(changes)
    }
}

/// Members in the database, which has the entries up to `applied`.
#[derive(Default)]
struct Table {
    applied: u64,
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    configuration: Option<Configuration>,
}

impl Table {
    fn read(reader: &mut Reader, applied: u64) -> io::Result<Self> {
        let mut table = Self { applied, ..Self::default() };
        reader.database.each(b"members", &mut |_, value| {
            let member: Member = json(value)?;
            table.members.insert(member.id, member);
            Ok(())
        })?;
        reader.database.each(b"members_removed", &mut |key, _| {
            table.removed.extend(hex_id(key));
            Ok(())
        })?;
        reader.database.each(META, &mut |key, value| {
            if key == b"confState" {
                table.configuration = Some(json(value)?);
            }
            Ok(())
        })?;
        Ok(table)
    }

    fn knows(&self, id: u64) -> bool {
        self.members.contains_key(&id) || self.removed.contains(&id) || self.has_raft_voter(id)
    }

    fn has_raft_voter(&self, id: u64) -> bool {
        self.configuration.as_ref().is_some_and(|it| it.voters.contains(&id))
    }

    fn votes(&self, member: &Member) -> bool {
        !member.is_learner || self.has_raft_voter(member.id)
    }

    /// Returns a substitute for a snapshot that the folder has lost.
    fn as_snap(&self) -> Snap {
        let (voters, learners) = self.members.keys().partition(|id| self.votes(&self.members[*id]));
        Snap { index: self.applied, configuration: Configuration { voters, learners }, ..Snap::default() }
    }
}

/// Returns a URL without its scheme, which changes when a cluster turns TLS on.
fn address_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/')
}
