//! Reads the keys of `cp` and `mv`, and decides what to do with each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kv_client::Refusal;
use kv_client::api::{
    Consistency, Item, KeyRange, KvError, LeasesRequest, PAGE_KEYS_MAX, ReadRequest, Wanted, check_key,
};
use rpc_core::runtime::Instant;

use super::names::Names;
use crate::cli::common::context::Context;
use crate::cli::transfer::bulk;
use crate::cli::transfer::change::{Change, Expiry, Guard};
use crate::cli::transfer::formats::Budget;
use crate::cli::transfer::lookup;

/// What becomes of the sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Copy,
    Move,
}

/// The sources at one revision, in ascending order.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) mode: Mode,
    pub(super) entries: Vec<Entry>,
}

/// One source, and its copy.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) source: Guard,
    pub(super) target: Bytes,
    pub(super) value: Bytes,
    expiry: Expiry,
    pub(super) found: Found,
}

/// State of a target, with the revision of its last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Missing,
    /// It is a copy of its source already, as after a command that was interrupted.
    Copy(u64),
    Other(u64),
}

/// Reason why nothing can be done.
#[derive(Debug)]
pub(super) enum Unplanned {
    Refused(Refusal),
    /// There is no source. If it is a single key, other keys may begin with it.
    NoSource {
        has_longer_keys: bool,
    },
    /// This target would be a source if the command were repeated.
    Overlap(Bytes),
    /// Targets exist with other values.
    Occupied {
        count: usize,
        first: Bytes,
    },
    /// The new name of this key is not valid.
    BadTarget(Bytes, KvError),
    /// This key's value fits only in a plain put, which sets no lease.
    TooLargeForLease(Bytes),
    OutOfMemory,
}

impl From<Refusal> for Unplanned {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl Plan {
    pub(super) async fn make(
        names: &Names,
        mode: Mode,
        may_overwrite: bool,
        context: &Context,
    ) -> Result<Self, Unplanned> {
        let mut entries = read_sources(names, context).await?;
        if mode == Mode::Copy {
            detach_from_leases(&mut entries, context).await?;
        }
        if entries.is_empty() {
            return Err(Unplanned::NoSource { has_longer_keys: has_longer_keys(names, context).await });
        }
        let is_too_large =
            |entry: &&Entry| !entry.is_permanent() && entry.put().is_too_large_for_transaction();
        if let Some(entry) = entries.iter().find(is_too_large) {
            return Err(Unplanned::TooLargeForLease(entry.source.key.clone()));
        }

        let found = read_targets(&entries, "comparing", context).await?;
        for (entry, found) in entries.iter_mut().zip(found) {
            entry.found = match found {
                // Such a target may have any TTL. If we may, we give it the right one.
                Found::Copy(revision) if may_overwrite && matches!(entry.expiry, Expiry::At(_)) => {
                    Found::Other(revision)
                }
                found => found,
            };
        }
        let mut occupied = entries.iter().filter(|entry| matches!(entry.found, Found::Other(_)));
        match occupied.next() {
            Some(first) if !may_overwrite => {
                Err(Unplanned::Occupied { count: 1 + occupied.count(), first: first.target.clone() })
            }
            _ => Ok(Self { mode, entries }),
        }
    }

    /// Returns all changes, with the conditions that they need if they are made together.
    pub(super) fn as_one_transaction(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for entry in &self.entries {
            let copied = match entry.found {
                Found::Copy(revision) => Some(revision),
                Found::Missing | Found::Other(_) => None,
            };
            // The put comes first, so that the lease has a key at all times.
            changes.extend(copied.is_none().then(|| entry.put()));
            changes.extend((self.mode == Mode::Move).then(|| entry.delete(copied)));
        }
        changes
    }

    /// Returns the puts of the copies that do not exist yet.
    pub(super) fn copies(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for entry in self.entries.iter().filter(|entry| !matches!(entry.found, Found::Copy(_))) {
            let mut put = entry.put();
            // A key that was deleted meanwhile, or has expired, must not come back under its new name.
            if self.mode == Mode::Move {
                put.guard = Some(Box::new(entry.source.clone()));
                // The verification is what protects the source, so the largest values can do without.
                if put.is_too_large_for_transaction() {
                    put.guard = None;
                }
            }
            changes.push(put);
        }
        // A transaction grants only one lease, so keys that expire together should go together.
        changes.sort_by_key(Change::deadline);
        changes
    }

    /// Reads the targets again, and returns the deletes of the sources that have an exact copy.
    pub(super) async fn verified_deletes(&self, context: &Context) -> Result<Vec<Change>, Refusal> {
        let found = read_targets(&self.entries, "verifying", context).await?;
        let delete = |(entry, found): (&Entry, Found)| match found {
            Found::Copy(revision) => Some(entry.delete(Some(revision))),
            Found::Missing | Found::Other(_) => None,
        };
        Ok(self.entries.iter().zip(found).filter_map(delete).collect())
    }
}

impl Entry {
    pub(super) fn is_permanent(&self) -> bool {
        self.expiry == Expiry::Never
    }

    fn put(&self) -> Change {
        let seen = match self.found {
            Found::Missing => 0,
            Found::Copy(revision) | Found::Other(revision) => revision,
        };
        Change {
            if_modified: Some(seen),
            ..Change::put(self.target.clone(), self.value.clone(), self.expiry)
        }
    }

    /// Returns the delete of the source. `copied` is the revision of its copy, unless the same transaction writes that.
    fn delete(&self, copied: Option<u64>) -> Change {
        Change {
            if_modified: Some(self.source.modified),
            guard: copied.map(|modified| Box::new(Guard { key: self.target.clone(), modified })),
            ..Change::delete(self.source.key.clone())
        }
    }

    fn compare(&self, target: Option<&Item>) -> Found {
        let Some(target) = target else { return Found::Missing };
        let expires_alike = match self.expiry {
            Expiry::With(lease) => target.lease == Some(lease),
            Expiry::At(_) => target.lease.is_some(),
            Expiry::Never | Expiry::Keep => target.lease.is_none(),
        };
        if expires_alike && target.value.as_ref() == Some(&self.value) {
            Found::Copy(target.modified)
        } else {
            Found::Other(target.modified)
        }
    }
}

async fn read_sources(names: &Names, context: &Context) -> Result<Vec<Entry>, Unplanned> {
    let bar = bulk::progress_bar("reading", None, context);
    let sources = names.sources();
    let mut budget = Budget::of_this_process();
    let mut entries = Vec::new();
    let mut next = Some(lookup::first_page(sources.clone(), Wanted::Values));
    while let Some(request) = next {
        let page = context.client.read(request.clone()).await?;
        next = request.next(&page);
        bar.inc(page.count);
        for Item { key, value, modified, lease, .. } in page.items {
            let target = names.target_of(&key);
            if sources.contains(&target) {
                return Err(Unplanned::Overlap(target));
            }
            check_key(&target).map_err(|error| Unplanned::BadTarget(key.clone(), error))?;
            let value = value.unwrap_or_default();
            budget
                .charge(ENTRY_MEMORY + key.len() + target.len() + value.len())
                .or(Err(Unplanned::OutOfMemory))?;
            let expiry = lease.map_or(Expiry::Never, Expiry::With);
            entries.push(Entry {
                source: Guard { key, modified },
                target,
                value,
                expiry,
                found: Found::Missing,
            });
        }
    }
    Ok(entries)
}

async fn read_targets(
    entries: &[Entry],
    verb: &'static str,
    context: &Context,
) -> Result<Vec<Found>, Refusal> {
    let mut found = Vec::with_capacity(entries.len());
    let note = |entry: &Entry, target: Option<&Item>| found.push(entry.compare(target));
    lookup::each(entries, |entry| &entry.target, note, verb, context).await?;
    Ok(found)
}

/// Replaces each lease with the time at which it ends, and drops the keys that have expired.
///
/// A copy must not join the lease of its source. Only a user who may write all keys of a lease can renew it, so an
/// operator's copy could take an application's lease away.
async fn detach_from_leases(entries: &mut Vec<Entry>, context: &Context) -> Result<(), Refusal> {
    let lease_of = |entry: &Entry| if let Expiry::With(lease) = entry.expiry { Some(lease) } else { None };
    let ends = read_ends(&entries.iter().filter_map(lease_of).collect(), context).await?;
    entries.retain_mut(|entry| {
        let Some(lease) = lease_of(entry) else { return true };
        let Some(end) = ends.get(&lease) else { return false };
        entry.expiry = Expiry::At(*end);
        true
    });
    Ok(())
}

/// Returns the ends of those leases that still exist. They are rounded up to whole seconds from now, so that many copies
/// can share a lease and a transaction.
async fn read_ends(leases: &BTreeSet<u64>, context: &Context) -> Result<BTreeMap<u64, Instant>, Refusal> {
    let start = context.runtime.now();
    let mut ends = BTreeMap::new();
    let mut next = leases.first().copied();
    while let Some(from) = next {
        let limit = if leases.len() == 1 { 1 } else { PAGE_KEYS_MAX };
        let request = LeasesRequest { from, limit, keys: false, consistency: Consistency::Linearizable };
        let elapsed = context.runtime.now() - start;
        let page = context.client.leases(request).await?;
        for found in page.leases.iter().filter(|found| leases.contains(&found.lease)) {
            let left = elapsed.saturating_add(Duration::from_millis(found.left_ms));
            let seconds = left.as_secs() + u64::from(left.subsec_millis() > 0);
            ends.insert(found.lease, start + Duration::from_secs(seconds));
        }
        next = page.next.and_then(|next| leases.range(next..).next().copied());
    }
    Ok(ends)
}

/// Returns whether a single source that does not exist was probably meant as a prefix.
async fn has_longer_keys(names: &Names, context: &Context) -> bool {
    let keys = KeyRange::of_prefix(names.source.clone());
    let request = ReadRequest { limit: 1, ..lookup::first_page(keys, Wanted::Keys) };
    !names.are_prefixes && context.client.read(request).await.is_ok_and(|page| page.count > 0)
}

/// Memory of an entry besides its bytes: its place in a list that doubles, its changes, and the rounding of allocations.
const ENTRY_MEMORY: usize = 2 * size_of::<Entry>() + 4 * size_of::<Change>() + 192;
