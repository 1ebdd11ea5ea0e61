//! Model of the state with history, transactions and leases, for simulated nodes. It keeps all changes. The
//! tests of the HTTP port use it as well.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Age, At, Attach, Branch, Change, ChangesReply, ChangesRequest, CommitReply, Condition, Item, KeyRange,
    KeyVersion, KvError, Lease, LeasesReply, LeasesRequest, Operation, OperationResult, Performed, ReadReply,
    ReadRequest, Relation, Renewed, Test, Transaction, TxnOptions, VersionsReply, VersionsRequest, Wanted,
    no_lease,
};
use rpc_core::runtime::Instant;

/// State of all keys, and the leases. Its clock is that of one node, so a test with leases uses only one.
///
/// The caller counts the revisions. `newest` is the last of them with the id of the cluster, and `page` the
/// maximum number of entries in an answer.
#[derive(Default)]
pub(crate) struct Keyspace {
    /// All changes, with the states before them.
    history: Vec<Change>,
    /// Present keys.
    pub(crate) present: BTreeMap<Bytes, Item>,
    pub(crate) leases: BTreeMap<u64, Term>,
    /// Number of leases whose ids the store has chosen.
    granted: u64,
    /// Oldest revision whose state can be read.
    pub(crate) oldest: u64,
}

/// Time of a lease.
#[derive(Clone)]
pub(crate) struct Term {
    pub(crate) ttl_ms: u64,
    pub(crate) end: Instant,
}

/// Maximum size in bytes of the previous values in an answer.
const PREVIOUS_SIZE_MAX: usize = 4 << 20;

/// Transaction that is being performed. All its reads see the state before it.
pub(crate) struct Run<'a> {
    pub(crate) before: &'a BTreeMap<Bytes, Item>,
    pub(crate) revision: u64,
    pub(crate) granted: Option<u64>,
    pub(crate) ranges: &'a [(Bytes, KeyRange)],
    /// Number of keys that the results of reads may still have.
    pub(crate) room: usize,
}

impl Keyspace {
    /// Returns all keys at a revision.
    pub(crate) fn at(&self, revision: u64) -> BTreeMap<Bytes, Item> {
        if self.history.last().is_none_or(|last| last.revision <= revision) {
            return self.present.clone();
        }
        let mut items = BTreeMap::new();
        for change in self.history.iter().take_while(|change| change.revision <= revision) {
            match &change.item {
                Some(item) => items.insert(change.key.clone(), item.clone()),
                None => items.remove(&change.key),
            };
        }
        items
    }

    /// Sets or removes a key. Returns whether it existed.
    pub(crate) fn set(
        &mut self,
        revision: u64,
        key: Bytes,
        value: Option<Bytes>,
        lease: Option<u64>,
    ) -> bool {
        let previous = self.present.remove(&key);
        let existed = previous.is_some();
        let item = value.map(|value| Item {
            key: key.clone(),
            value: Some(value),
            created: previous.as_ref().map_or(revision, |item| item.created),
            modified: revision,
            version: previous.as_ref().map_or(1, |item| item.version + 1),
            lease,
        });
        self.present.extend(item.clone().map(|item| (key.clone(), item)));
        if existed || item.is_some() {
            self.history.push(Change { key, item, revision, previous });
        }
        existed
    }

    pub(crate) fn remove(&mut self, revision: u64, is_removed: impl Fn(&Item) -> bool) -> u64 {
        let removed = self.present.values().filter(|item| is_removed(item)).map(|item| item.key.clone());
        let removed: Vec<_> = removed.collect();
        removed.into_iter().map(|key| u64::from(self.set(revision, key, None, None))).sum()
    }

    /// Ends a lease. Returns the number of removed keys.
    pub(crate) fn revoke(&mut self, revision: u64, lease: u64) -> Option<u64> {
        self.leases.remove(&lease)?;
        Some(self.remove(revision, |item| item.lease == Some(lease)))
    }

    /// Performs a transaction at the revision after `seen`. All reads together return a page.
    pub(crate) fn commit(
        &mut self,
        now: Instant,
        seen: u64,
        page: usize,
        transaction: &Transaction,
        options: &TxnOptions,
    ) -> CommitReply {
        if options.lease.is_some_and(|lease| self.leases.contains_key(&lease)) {
            return CommitReply::Rejected { revision: seen, reason: "the lease exists".to_owned() };
        }
        let (before, leases, changes) = (self.present.clone(), self.leases.clone(), self.history.len());
        let (revision, ranges) = (seen + 1, &options.ranges[..]);
        let mut run = Run { before: &before, revision, granted: None, ranges, room: page };
        let failed = transaction.when.iter().position(|condition| !run.holds(condition));
        if let (Some(index), None) = (failed, &transaction.otherwise) {
            let modified = before.get(&transaction.when[index].key).map(|item| item.modified);
            return CommitReply::ConditionFailed { revision: seen, modified, number: index as u32 + 1 };
        }
        if let (None, Some(ttl_ms)) = (failed, transaction.grant_ms) {
            self.granted += u64::from(options.lease.is_none());
            let lease = options.lease.unwrap_or(100 + self.granted);
            self.leases.insert(lease, Term { ttl_ms, end: now + Duration::from_millis(ttl_ms) });
            run.granted = Some(lease);
        }
        let lease = run.granted;
        match self.branch(&mut run, transaction) {
            Ok(branch) => {
                let revision = if self.history.len() > changes { seen + 1 } else { seen };
                CommitReply::Committed(Performed { revision, seen, branch, lease })
            }
            Err(reason) => {
                (self.present, self.leases) = (before, leases);
                self.history.truncate(changes);
                CommitReply::Rejected { revision: seen, reason }
            }
        }
    }

    pub(crate) fn branch(&mut self, run: &mut Run<'_>, transaction: &Transaction) -> Result<Branch, String> {
        let held = transaction.when.iter().all(|condition| run.holds(condition));
        let otherwise = transaction.otherwise.as_deref().unwrap_or_default();
        let operations = if held { &transaction.then } else { otherwise };
        let results = operations.iter().map(|operation| self.perform(run, operation));
        Ok(Branch { held, results: results.collect::<Result<_, _>>()? })
    }

    pub(crate) fn perform(
        &mut self,
        run: &mut Run<'_>,
        operation: &Operation,
    ) -> Result<OperationResult, String> {
        Ok(match operation {
            Operation::Get { keys, limit } => {
                let mut found = run.before.values().filter(|item| keys.contains(&item.key)).cloned();
                let items: Vec<_> = found.by_ref().take(run.room.min(*limit as usize)).collect();
                run.room -= items.len();
                OperationResult::Got { items, more: found.next().is_some() }
            }
            Operation::Put { key, value, lease } => {
                let lease = match lease {
                    Attach::None | Attach::Auto => None,
                    Attach::Keep => run.before.get(key).and_then(|item| item.lease),
                    Attach::To(lease) if self.leases.contains_key(lease) => Some(*lease),
                    Attach::To(lease) => return Err(no_lease(*lease)),
                    Attach::New => run.granted,
                };
                OperationResult::Put {
                    existed: self.set(run.revision, key.clone(), Some(value.clone()), lease),
                }
            }
            Operation::Delete { keys } => {
                OperationResult::Deleted { count: self.remove(run.revision, |item| keys.contains(&item.key)) }
            }
            Operation::Revoke { lease } => {
                OperationResult::Revoked { count: self.revoke(run.revision, *lease) }
            }
            Operation::Nested(nested) => OperationResult::Nested(self.branch(run, nested)?),
        })
    }

    pub(crate) fn read(&self, newest: At, page: usize, request: &ReadRequest) -> Result<ReadReply, KvError> {
        let revision = request.at.map_or(newest.revision, |at| at.revision);
        if revision < self.oldest {
            return Err(KvError::Compacted { after: self.oldest });
        }
        if revision > newest.revision {
            return Err(KvError::Denied { reason: "no such revision".to_owned() });
        }
        let limit = request.limit as usize;
        let limit = if request.what == Wanted::Count { limit } else { limit.min(page) };
        let mut found = self.at(revision).into_values().filter(|item| request.keys.contains(&item.key));
        let mut items: Vec<_> = found.by_ref().take(limit).collect();
        let (count, next) = (items.len() as u64, found.next().map(|item| item.key));
        match request.what {
            Wanted::Values => {}
            Wanted::Keys => items.iter_mut().for_each(|item| item.value = None),
            Wanted::Count => items.clear(),
        }
        let (cluster, age) = (newest.cluster.unwrap_or_default(), Age::Linearizable);
        Ok(ReadReply { items, count, next, revision, cluster, age, leader: None })
    }

    pub(crate) fn versions(&self, newest: At, page: usize, request: &VersionsRequest) -> VersionsReply {
        let before = request.before.map_or(u64::MAX, |at| at.revision);
        let is_wanted = |change: &&Change| change.key == request.key && change.revision < before;
        let mut versions = self.history.iter().rev().filter(is_wanted).map(|change| KeyVersion {
            item: change.item.clone(),
            revision: change.revision,
            time_ms: 1_767_225_600_000 + change.revision,
        });
        let found = versions.by_ref().take(page.min(request.limit as usize)).collect();
        let (more, oldest, revision) = (versions.next().is_some(), self.oldest, newest.revision);
        let cluster = newest.cluster.unwrap_or_default();
        VersionsReply { versions: found, more, oldest, revision, cluster }
    }

    pub(crate) fn changes(&self, newest: At, request: &ChangesRequest) -> Result<ChangesReply, KvError> {
        let ChangesRequest { keys, after, previous, .. } = request;
        let cluster = newest.cluster.unwrap_or_default();
        if after.cluster.is_some_and(|asked| asked != cluster) {
            return Err(KvError::ForeignCluster { cluster });
        }
        if after.revision < self.oldest {
            return Err(KvError::Compacted { after: self.oldest });
        }
        let is_wanted = |change: &&Change| change.revision > after.revision && keys.contains(&change.key);
        let mut room = PREVIOUS_SIZE_MAX;
        let changes = self.history.iter().filter(is_wanted).cloned().map(|change| {
            let previous = change.previous.filter(|_| *previous).map(|mut item| {
                let size = item.value.as_ref().map_or(0, Bytes::len);
                item.value = item.value.filter(|_| size <= room);
                room -= item.value.as_ref().map_or(0, Bytes::len);
                item
            });
            Change { previous, ..change }
        });
        Ok(ChangesReply { changes: changes.collect(), revision: newest.revision, cluster })
    }

    /// Extends a lease.
    pub(crate) fn renew(&mut self, now: Instant, lease: u64) -> Renewed {
        let ttl_ms = self.leases.get_mut(&lease).map(|term| {
            term.end = now + Duration::from_millis(term.ttl_ms);
            term.ttl_ms
        });
        Renewed { ttl_ms }
    }

    pub(crate) fn leases(&self, now: Instant, at: At, page: usize, request: &LeasesRequest) -> LeasesReply {
        let mut remaining = self.leases.range(request.from..);
        let lease = |(lease, term): (&u64, &Term)| {
            let owned = self.present.values().filter(|item| item.lease == Some(*lease));
            let keys: Vec<_> = owned.map(|item| item.key.clone()).collect();
            let (count, left_ms) = (keys.len() as u64, (term.end - now).as_millis() as u64);
            let keys = if request.keys { keys } else { Vec::new() };
            Lease { lease: *lease, ttl_ms: term.ttl_ms, left_ms, count, keys }
        };
        let leases = remaining.by_ref().take(page.min(request.limit as usize)).map(lease).collect();
        LeasesReply { leases, next: remaining.next().map(|(lease, _)| *lease), at }
    }
}

impl Run<'_> {
    pub(crate) fn holds(&self, condition: &Condition) -> bool {
        let Some((_, range)) = self.ranges.iter().find(|(name, _)| *name == condition.key) else {
            return holds(condition, self.before.get(&condition.key));
        };
        let mut found = self.before.values().filter(|item| range.contains(&item.key)).peekable();
        match found.peek() {
            Some(_) => found.all(|item| holds(condition, Some(item))),
            None => holds(condition, None),
        }
    }
}

fn holds(condition: &Condition, item: Option<&Item>) -> bool {
    let number = |of: fn(&Item) -> u64| item.map_or(0, of);
    let order = match &condition.test {
        Test::Value(expected) => match item.and_then(|item| item.value.as_ref()) {
            Some(value) => value.cmp(expected),
            None => return false,
        },
        Test::Created(expected) => number(|item| item.created).cmp(expected),
        Test::Modified(expected) => number(|item| item.modified).cmp(expected),
        Test::Version(expected) => number(|item| item.version).cmp(expected),
        Test::Lease(expected) => number(|item| item.lease.unwrap_or(0)).cmp(expected),
    };
    match condition.relation {
        Relation::Equal => order.is_eq(),
        Relation::NotEqual => order.is_ne(),
        Relation::Less => order.is_lt(),
        Relation::Greater => order.is_gt(),
    }
}
