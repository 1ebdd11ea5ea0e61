//! Differences between the keys of the past and of the present. Only they are kept in memory.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use kv_client::api::{At, Consistency, Item, KeyRange, PAGE_KEYS_MAX, PastKey, Point, ReadRequest, Wanted};

use super::past::{Past, PastError};
use crate::cli::common::context::Context;
use crate::cli::transfer::bulk;
use crate::cli::transfer::change::{Change, Expiry};

/// Changes that put the keys back. Each has the condition that its key is still as it was compared.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Revision to which the keys go back.
    pub(super) to: u64,
    pub(super) is_from_backup: bool,
    /// Revision that was compared with it.
    pub(super) seen: u64,
    pub(super) changes: Vec<Change>,
    /// Keys that differ, and are left alone because of a lease.
    pub(super) leased: Vec<Bytes>,
    /// Number of keys that differ, and are left alone because they are records of flows.
    pub(super) flow_count: usize,
    pub(super) unchanged: usize,
    /// Some changes of the preview are made already.
    pub(super) is_resumed: bool,
}

impl Plan {
    /// Returns the changes that lead back to `point` from the revision `previewed`, or else from the present.
    pub(super) async fn make(
        prefix: Bytes,
        point: Point,
        previewed: Option<u64>,
        context: &Context,
    ) -> Result<Self, PastError> {
        let mut plan = Self::compare(prefix.clone(), point, previewed, context).await?;
        if previewed.is_some() {
            // Keys that an interrupted run has put back are no conflicts.
            let present = Self::compare(prefix, point, None, context).await?;
            let differing: BTreeSet<&Bytes> =
                present.changes.iter().map(|it| &it.key).chain(&present.leased).collect();
            let count = plan.changes.len();
            plan.changes.retain(|change| differing.contains(&change.key));
            plan.unchanged += count - plan.changes.len();
            plan.is_resumed = plan.changes.len() < count;
        }
        Ok(plan)
    }

    /// Compares the keys at `point` with those at the revision `seen`, or else with the present ones.
    async fn compare(
        prefix: Bytes,
        point: Point,
        seen: Option<u64>,
        context: &Context,
    ) -> Result<Self, PastError> {
        let spares_flows = !prefix.starts_with(FLOWS);
        let mut past = Past::new(prefix.clone(), context);
        // The past comes first. A backup can take long to read, and the preview should be fresh after that.
        let first = past.page(point, Bytes::new()).await?;
        let mut plan = Self { to: first.revision, is_from_backup: first.is_from_backup, ..Self::default() };
        let mut old_keys = VecDeque::from(first.keys);
        let mut old_next = first.next;
        let mut new_keys = VecDeque::new();
        let mut new_next = Some(ReadRequest {
            keys: KeyRange::of_prefix(prefix),
            at: seen.map(|revision| At { cluster: None, revision }),
            limit: PAGE_KEYS_MAX,
            what: Wanted::Values,
            consistency: Consistency::Linearizable,
        });
        let bar = bulk::progress_bar("comparing", None, context);
        loop {
            while let Some(from) = old_next.take_if(|_| old_keys.is_empty()) {
                let page = past.page(Point::Revision(plan.to), from).await?;
                plan.is_from_backup |= page.is_from_backup;
                old_keys = page.keys.into();
                old_next = page.next;
            }
            while let Some(request) = new_next.take_if(|_| new_keys.is_empty()) {
                let page = context.client.read(request.clone()).await.map_err(PastError::Refused)?;
                plan.seen = page.revision;
                new_next = request.next(&page);
                new_keys = page.items.into();
            }
            let fronts = [old_keys.front().map(|old| &old.key), new_keys.front().map(|new| &new.key)];
            let Some(key) = fronts.into_iter().flatten().min().cloned() else { return Ok(plan) };
            let old = old_keys.pop_front_if(|old| old.key == key);
            let new = new_keys.pop_front_if(|new| new.key == key);
            plan.add(&key, old, new, spares_flows);
            bar.inc(1);
        }
    }

    fn add(&mut self, key: &[u8], old: Option<PastKey>, new: Option<Item>, spares_flows: bool) {
        if let (Some(old), Some(new)) = (&old, &new)
            && new.value.as_ref() == Some(&old.value)
            && new.lease.unwrap_or(0) == old.lease
        {
            self.unchanged += 1;
            return;
        }
        // With its old record, a flow would run its finished steps again.
        if spares_flows && key.starts_with(FLOWS) {
            self.flow_count += 1;
            return;
        }
        // Keys and values may share the memory of their page, which must not stay for one of them.
        let key = Bytes::copy_from_slice(key);
        // A key that had a lease may be a lock that was released since. A new key with a lease may be one that is held
        // now. Only a key that was permanent is put back over a lease.
        let is_leased = match &old {
            Some(old) => old.lease != 0,
            None => new.as_ref().is_some_and(|new| new.lease.is_some()),
        };
        if is_leased {
            self.leased.push(key);
            return;
        }
        self.changes.push(Change {
            key,
            value: old.map(|old| Bytes::copy_from_slice(&old.value)),
            expiry: Expiry::Never,
            if_modified: Some(new.map_or(0, |new| new.modified)),
            moved_from: None,
        });
    }
}

/// Default prefix of the records of flows.
const FLOWS: &[u8] = b"flows/";
