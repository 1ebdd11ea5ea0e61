//! Applies the entries that etcd's database lacks, in memory. Only the keys that they touch are loaded.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use prost::Message;

use super::key_set::{KeyRange, KeySet};
use super::log::Entry;
use super::request::{
    Action, Alarm, AlarmChange, Compare, Grant, Op, Put, Relation, Request, Target, Txn, uncertain,
};
use super::rights::{Allowed, Rights, Verdict};
use crate::changes::Changes;
use crate::reader::unreadable;
use crate::{KeyValue, Lease, Reader};

/// Returns what the entries change in the database of `reader`.
pub(super) fn replay(reader: &mut Reader, entries: &[Entry]) -> io::Result<Changes> {
    let mut requests = Vec::new();
    for entry in entries {
        requests.extend(Request::of(entry)?.map(|request| (entry.index, request)));
    }
    let touched = Touched::by(requests.iter().filter_map(|(_, request)| request.action.as_ref()));
    let mut state = State::load(reader, &touched)?;
    let rights = Rights::read(reader)?;
    let nested_puts = NestedPuts::of(reader)?;
    let mut assumptions = Vec::new();
    for (index, Request { sender, action }) in requests {
        let Some(action) = action else { continue };
        if state.has_alarm(Alarm::NO_SPACE)
            && matches!(&action, Action::Txn(txn) if txn.has_only_nested_puts())
        {
            match nested_puts {
                NestedPuts::Performed => {}
                NestedPuts::Unknown => {
                    return Err(uncertain(
                        index,
                        "only some versions of etcd perform during the alarm NOSPACE",
                    ));
                }
                NestedPuts::Refused => {
                    assumptions.push(format!(
                        "entry {index} of etcd's log is left out: it writes in a nested transaction during the alarm \
                         NOSPACE, which etcd refuses since 3.6.14 and 3.7.1"
                    ));
                    continue;
                }
            }
        }
        if state.apply(action, rights.of(sender.as_ref()).as_ref()) == Verdict::Uncertain {
            return Err(uncertain(index, "only some versions of etcd allow its user"));
        }
    }
    if state.has_alarm(Alarm::CORRUPT) {
        return Err(io::Error::new(io::ErrorKind::Unsupported, CorruptAlarm));
    }
    Ok(state.into_changes(assumptions))
}

/// Cause of the error for a folder in which the alarm CORRUPT is raised.
#[derive(Debug, thiserror::Error)]
#[error(
    "etcd has raised the alarm CORRUPT, so its members differ, or `kv-client follow` has taken its place"
)]
pub struct CorruptAlarm;

/// Effect of a transaction whose puts are all nested, during the alarm NOSPACE. etcd overlooked such puts until 3.5.33,
/// 3.6.14 and 3.7.1, and its files have only the first two numbers of its version.
#[derive(Clone, Copy)]
enum NestedPuts {
    Performed,
    Unknown,
    /// A refused request stays out of the database for as long as nothing is written, and a performed one for a tenth of
    /// a second. So an entry that the database lacks is taken as refused.
    Refused,
}

impl NestedPuts {
    fn of(reader: &mut Reader) -> io::Result<Self> {
        let mut found = Self::Unknown;
        reader.database.each(b"cluster", &mut |key, value| {
            match (key, value) {
                (b"clusterVersion", b"3.4.0") => found = Self::Performed,
                (b"clusterVersion", b"3.6.0" | b"3.7.0") => found = Self::Refused,
                _ => {}
            }
            Ok(())
        })?;
        Ok(found)
    }
}

/// Keys that some requests may look at or change.
struct Touched {
    keys: KeySet,
    /// Those whose values they need.
    values: KeySet,
    /// Leases whose keys they touch.
    leases: BTreeSet<i64>,
    /// They may change keys at all.
    has_writes: bool,
}

impl Touched {
    fn by<'a>(actions: impl Iterator<Item = &'a Action>) -> Self {
        let mut keys = Vec::new();
        let mut values = Vec::new();
        let mut leases = BTreeSet::new();
        let mut puts: Vec<&Put> = Vec::new();
        for action in actions {
            match action {
                Action::Put(put) => puts.push(put),
                Action::Delete(delete) => keys.push(delete.keys()),
                Action::Revoke(revoke) => drop(leases.insert(revoke.id)),
                Action::Txn(txn) => {
                    let nested = txn.with_nested();
                    for compare in nested.iter().flat_map(|txn| &txn.compare) {
                        keys.push(compare.keys());
                        values.extend((compare.target() == Target::Value).then(|| compare.keys()));
                    }
                    for op in nested.iter().flat_map(|txn| txn.ops()) {
                        match op {
                            Op::Put(put) => puts.push(put),
                            Op::Delete(delete) => keys.push(delete.keys()),
                            Op::Range(_) | Op::Txn(_) => {}
                        }
                    }
                }
                _ => {}
            }
        }
        for put in puts {
            keys.push(put.keys());
            values.extend(put.keeps_value.then(|| put.keys()));
            leases.insert(put.lease);
        }
        leases.remove(&0);
        let has_writes = !keys.is_empty() || !leases.is_empty();
        Self { keys: KeySet::new(keys), values: KeySet::new(values), leases, has_writes }
    }
}

/// The touched part of etcd's state.
#[derive(Default)]
struct State {
    keys: BTreeMap<Vec<u8>, KeyValue>,
    leases: BTreeMap<i64, Lease>,
    changed_keys: BTreeSet<Vec<u8>>,
    changed_leases: BTreeSet<i64>,
    alarms: BTreeSet<Alarm>,
    revision: i64,
    compacted: i64,
}

impl State {
    fn load(reader: &mut Reader, touched: &Touched) -> io::Result<Self> {
        let mut state = Self { compacted: reader.compacted()?.cast_signed(), ..Self::default() };
        reader.database.each(b"alarm", &mut |key, _| {
            state.alarms.insert(Alarm::decode(key).map_err(unreadable)?);
            Ok(())
        })?;
        reader.leases(&mut |lease| {
            state.leases.insert(lease.id, lease);
            Ok(())
        })?;
        if !touched.has_writes {
            return Ok(state);
        }
        let last_change = reader.keys(&mut |mut key| {
            if touched.keys.has(&key.key) || touched.leases.contains(&key.lease) {
                if !touched.values.has(&key.key) {
                    key.value = Vec::new();
                }
                state.keys.insert(key.key.clone(), key);
            }
            Ok(())
        })?;
        state.revision = last_change.cast_signed().max(state.compacted).max(1);
        Ok(state)
    }

    fn into_changes(mut self, assumptions: Vec<String>) -> Changes {
        let leases = self.changed_leases.iter().map(|id| (*id, self.leases.remove(id))).collect();
        let keys = self.changed_keys.into_iter().map(|key| (key.clone(), self.keys.remove(&key))).collect();
        Changes { keys, leases, revision: self.revision.unsigned_abs(), assumptions }
    }

    fn has_alarm(&self, kind: i32) -> bool {
        self.alarms.iter().any(|alarm| alarm.kind == kind)
    }

    /// Applies a request whose sender has the `allowed` keys, or all. One that etcd refuses changes nothing.
    fn apply(&mut self, action: Action, allowed: Option<&Allowed>) -> Verdict {
        let is_full = self.has_alarm(Alarm::NO_SPACE);
        match action {
            Action::Alarm(AlarmChange { action, member, kind }) => match action {
                AlarmChange::RAISE => drop(self.alarms.insert(Alarm { member, kind })),
                AlarmChange::DISARM => drop(self.alarms.remove(&Alarm { member, kind })),
                _ => {}
            },
            _ if self.has_alarm(Alarm::CORRUPT) => {}
            // Outside of a transaction, all versions make all checks.
            Action::Put(put) => drop(self.txn(&Txn::of(Op::Put(put)), allowed)),
            Action::Delete(delete) => drop(self.txn(&Txn::of(Op::Delete(delete)), allowed)),
            Action::Txn(txn) => return self.txn(&txn, allowed),
            Action::Compact(compact) if compact.revision <= self.revision => {
                self.compacted = self.compacted.max(compact.revision);
            }
            Action::Grant(grant) if !is_full => self.grant(&grant),
            Action::Revoke(revoke) if self.may_use(revoke.id, allowed) => self.revoke(revoke.id),
            _ => {}
        }
        Verdict::Allowed
    }

    fn grant(&mut self, &Grant { id, ttl }: &Grant) {
        if id != 0 && ttl <= TTL_MAX && !self.leases.contains_key(&id) {
            self.leases.insert(id, Lease { id, ttl: ttl.max(TTL_MIN) });
            self.changed_leases.insert(id);
        }
    }

    fn revoke(&mut self, lease: i64) {
        if self.leases.remove(&lease).is_none() {
            return;
        }
        self.changed_leases.insert(lease);
        let keys = self.keys_of(lease).cloned().collect();
        self.revision += i64::from(self.remove(keys));
    }

    fn keys_of(&self, lease: i64) -> impl Iterator<Item = &Vec<u8>> {
        self.keys.values().filter(move |key| key.lease == lease).map(|key| &key.key)
    }

    fn may_use(&self, lease: i64, allowed: Option<&Allowed>) -> bool {
        lease == 0 || allowed.is_none_or(|allowed| self.keys_of(lease).all(|key| allowed.may_write(key)))
    }

    fn txn(&mut self, txn: &Txn, allowed: Option<&Allowed>) -> Verdict {
        if self.has_alarm(Alarm::NO_SPACE) && txn.has_put() {
            return Verdict::Denied;
        }
        let verdict =
            allowed.map_or(Verdict::Allowed, |it| it.judge(txn, |lease| self.may_use(lease, allowed)));
        let ops = self.chosen(txn);
        if verdict != Verdict::Allowed || !ops.iter().all(|op| self.can_perform(op)) {
            return verdict;
        }
        let mut has_changed = false;
        for op in ops {
            has_changed |= match op {
                Op::Put(put) => self.put(put),
                Op::Delete(delete) => {
                    self.remove(self.range(&delete.keys()).map(|it| it.key.clone()).collect())
                }
                Op::Range(_) | Op::Txn(_) => false,
            };
        }
        self.revision += i64::from(has_changed);
        verdict
    }

    /// Returns the operations that the comparisons choose. All of them see the state before the transaction.
    fn chosen<'t>(&self, txn: &'t Txn) -> Vec<&'t Op> {
        let holds = txn.compare.iter().all(|compare| self.holds(compare));
        let branch = if holds { &txn.success } else { &txn.failure };
        let ops = branch.iter().filter_map(|step| step.op.as_ref());
        ops.flat_map(|op| if let Op::Txn(nested) = op { self.chosen(nested) } else { vec![op] }).collect()
    }

    fn holds(&self, compare: &Compare) -> bool {
        let keys = compare.keys();
        if self.range(&keys).next().is_none() {
            return compare.target != i32::from(Target::Value) && holds_for(compare, &KeyValue::default());
        }
        self.range(&keys).all(|key| holds_for(compare, key))
    }

    fn can_perform(&self, op: &Op) -> bool {
        match op {
            Op::Put(put) => {
                let needs_key = put.keeps_value || put.keeps_lease;
                (put.lease == 0 || self.leases.contains_key(&put.lease))
                    && (!needs_key || self.keys.contains_key(&put.key))
            }
            Op::Range(range) => {
                // etcd counts "never compacted" as -1.
                let first = if self.compacted == 0 { -1 } else { self.compacted };
                range.revision == 0 || (first..=self.revision).contains(&range.revision)
            }
            Op::Delete(_) | Op::Txn(_) => true,
        }
    }

    fn range(&self, keys: &KeyRange) -> impl Iterator<Item = &KeyValue> + use<'_> {
        self.keys.range::<[u8], _>(keys.bounds()).map(|(_, key)| key)
    }

    /// Writes a key in the next revision, and returns that this is a change.
    fn put(&mut self, put: &Put) -> bool {
        let revision = self.revision + 1;
        let new = || KeyValue { key: put.key.clone(), create_revision: revision, ..KeyValue::default() };
        let key = self.keys.entry(put.key.clone()).or_insert_with(new);
        key.mod_revision = revision;
        key.version += 1;
        if !put.keeps_value {
            key.value.clone_from(&put.value);
        }
        if !put.keeps_lease {
            key.lease = put.lease;
        }
        self.changed_keys.insert(put.key.clone());
        true
    }

    /// Removes keys that exist, and returns whether there were any.
    fn remove(&mut self, keys: Vec<Vec<u8>>) -> bool {
        for key in &keys {
            self.keys.remove(key);
        }
        let has_any = !keys.is_empty();
        self.changed_keys.extend(keys);
        has_any
    }
}

fn holds_for(compare: &Compare, key: &KeyValue) -> bool {
    let order = match Target::try_from(compare.target) {
        Ok(Target::Version) => key.version.cmp(&compare.version),
        Ok(Target::Create) => key.create_revision.cmp(&compare.create_revision),
        Ok(Target::Mod) => key.mod_revision.cmp(&compare.mod_revision),
        Ok(Target::Value) => key.value.cmp(&compare.value),
        Ok(Target::Lease) => key.lease.cmp(&compare.lease),
        Err(_) => Ordering::Equal,
    };
    match Relation::try_from(compare.relation) {
        Ok(Relation::Equal) => order.is_eq(),
        Ok(Relation::Greater) => order.is_gt(),
        Ok(Relation::Less) => order.is_lt(),
        Ok(Relation::NotEqual) => order.is_ne(),
        Err(_) => true,
    }
}

/// Limits of a lease in seconds. The lower one is that of etcd's default timers.
const TTL_MIN: i64 = 2;
const TTL_MAX: i64 = 9_000_000_000;
