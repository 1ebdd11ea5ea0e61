//! Reads the keys of `cp` and `mv`, and decides what to do with each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kv_client::Refusal;
use kv_client::api::{
    Consistency, Item, KeyRange, KvError, LeasesRequest, PAGE_KEYS_MAX, ReadRequest, Wanted, check_key,
    is_lock_key,
};
use rpc_core::runtime::Instant;

use super::names::Names;
use crate::cli::common::context::Context;
use crate::cli::transfer::bulk;
use crate::cli::transfer::change::{Change, Expiry, Source};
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
    pub(super) may_overwrite: bool,
    pub(super) entries: Vec<Entry>,
    /// Number of sources that are left alone, because they belong to locks.
    pub(super) lock_count: usize,
}

/// One source, and its target.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) source: Source,
    pub(super) target: Bytes,
    pub(super) value: Bytes,
    expiry: Expiry,
    pub(super) found: Found,
}

/// State of a target, with the revision of its last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Missing,
    /// It is a copy of its source already, as after a `cp` that was interrupted.
    Copy(u64),
    Other(u64),
    /// It belongs to a lock.
    Lock,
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
        /// The first of them that is newer than its source, or else the first of all.
        example: Bytes,
        is_newer: bool,
    },
    /// All keys with the source's prefix belong to locks.
    OnlyLocks,
    /// This source or target belongs to a lock.
    Lock(Bytes),
    /// The new name of this key is not valid.
    BadTarget(Bytes, KvError),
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
        let Sources { mut entries, first_lock, lock_count } = read_sources(names, context).await?;
        if mode == Mode::Copy {
            detach_from_leases(&mut entries, context).await?;
        }
        if entries.is_empty() {
            return Err(match first_lock {
                Some(_) if names.are_prefixes => Unplanned::OnlyLocks,
                Some(key) => Unplanned::Lock(key),
                None => Unplanned::NoSource { has_longer_keys: has_longer_keys(names, context).await },
            });
        }

        let found = read_targets(&entries, context).await?;
        for (entry, found) in entries.iter_mut().zip(found) {
            entry.found = match found {
                Found::Lock => return Err(Unplanned::Lock(entry.target.clone())),
                // Such a target may have any TTL. If we may, we give it the right one.
                Found::Copy(revision) if may_overwrite && matches!(entry.expiry, Expiry::At(_)) => {
                    Found::Other(revision)
                }
                found => found,
            };
        }

        let occupied = || entries.iter().filter(|entry| matches!(entry.found, Found::Other(_)));
        let newer = occupied().find(|entry| entry.target_modified() > entry.source.modified);
        match newer.or_else(|| occupied().next()) {
            Some(example) if !may_overwrite => Err(Unplanned::Occupied {
                count: occupied().count(),
                example: example.target.clone(),
                is_newer: newer.is_some(),
            }),
            _ => Ok(Self { mode, may_overwrite, entries, lock_count }),
        }
    }

    /// Returns the entries whose targets are written.
    pub(super) fn written(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| self.mode == Mode::Move || !matches!(entry.found, Found::Copy(_)))
    }

    pub(super) fn changes(&self) -> Vec<Change> {
        let change = |entry: &Entry| Change {
            if_modified: Some(entry.target_modified()),
            moved_from: (self.mode == Mode::Move).then(|| Box::new(entry.source.clone())),
            ..Change::put(entry.target.clone(), entry.value.clone(), entry.expiry)
        };
        let mut changes: Vec<_> = self.written().map(change).collect();
        // A transaction grants only one lease, so keys that expire together should go together.
        changes.sort_by_key(Change::deadline);
        changes
    }
}

impl Entry {
    /// Returns the revision of the last write to the target; 0 if it does not exist.
    fn target_modified(&self) -> u64 {
        match self.found {
            Found::Missing => 0,
            Found::Copy(revision) | Found::Other(revision) => revision,
            Found::Lock => unreachable!("no plan replaces the key of a lock"),
        }
    }

    fn compare(&self, target: Option<&Item>) -> Found {
        let Some(target) = target else { return Found::Missing };
        if is_lock_key(&target.key, target.lease) {
            return Found::Lock;
        }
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

/// Keys that were found at the source.
#[derive(Default)]
struct Sources {
    entries: Vec<Entry>,
    first_lock: Option<Bytes>,
    lock_count: usize,
}

async fn read_sources(names: &Names, context: &Context) -> Result<Sources, Unplanned> {
    let bar = bulk::progress_bar("reading", None, context);
    let sources = names.sources();
    let mut budget = Budget::of_this_process();
    let mut read = Sources::default();
    let mut next = Some(lookup::first_page(sources.clone(), Wanted::Values));
    while let Some(request) = next {
        let page = context.client.read(request.clone()).await?;
        next = request.next(&page);
        bar.inc(page.count);
        for Item { key, value, modified, lease, .. } in page.items {
            if is_lock_key(&key, lease) {
                read.first_lock.get_or_insert(key);
                read.lock_count += 1;
                continue;
            }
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
            read.entries.push(Entry {
                source: Source { key, modified },
                target,
                value,
                expiry,
                found: Found::Missing,
            });
        }
    }
    Ok(read)
}

async fn read_targets(entries: &[Entry], context: &Context) -> Result<Vec<Found>, Refusal> {
    let mut found = Vec::with_capacity(entries.len());
    let note = |entry: &Entry, target: Option<&Item>| found.push(entry.compare(target));
    lookup::each(entries, |entry| &entry.target, note, "comparing", context).await?;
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

/// Memory of an entry besides its bytes: its place in a list that doubles, its change, and the rounding of allocations.
const ENTRY_MEMORY: usize = 2 * size_of::<Entry>() + 2 * size_of::<Change>() + 192;
