//! Keys as an operation sees them: the state before its transaction, with the changes of the operations before it.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use kv_client_protocol::api::KeyRange;
use kv_server_machine::keys;
use kv_server_machine::txn::{KeySet, Put};
use kv_server_machine::walk::{Effort, VALUE_COST, Visited, Visitor, Walked, step, walk};
use raft_node::machine::{Version, VersionsRead};

/// Keys of a range at a revision.
#[derive(Clone)]
pub(super) struct View {
    pub(super) keys: KeyRange,
    pub(super) revision: u64,
    /// Changes on top of the state at `revision`.
    pub(super) changes: Option<Arc<Changes>>,
}

impl View {
    /// Creates a view without changes.
    pub(super) fn at(keys: KeyRange, revision: u64) -> Self {
        Self { keys, revision, changes: None }
    }

    /// Visits the keys from `from` on, ascending.
    pub(super) fn walk(
        &self,
        rows: &dyn VersionsRead,
        from: &[u8],
        effort: &mut Effort,
        visit: &mut Visitor<'_>,
    ) -> io::Result<Walked> {
        let to = self.keys.to.as_deref();
        effort.spend(VALUE_COST / 4);
        let Some(changes) = &self.changes else { return walk(rows, from, to, self.revision, effort, visit) };
        let mut from = Bytes::copy_from_slice(from);
        let puts = changes.put.range::<[u8], _>((Bound::Included(&from[..]), Bound::Unbounded));
        let unchanged = |from: &[u8], to: Option<&[u8]>, effort: &mut Effort, visit: &mut Visitor<'_>| {
            walk(rows, from, to, self.revision, effort, &mut |key, effort| {
                if changes.removed.contains(key.key) {
                    Ok(ControlFlow::Continue(()))
                } else {
                    visit(key, effort)
                }
            })
        };
        // The keys that were put divide the range into parts in which keys were only removed.
        for (key, (version, value)) in puts.take_while(|(key, _)| self.keys.contains(key)) {
            let mut walked = unchanged(&from, Some(key), effort, visit)?;
            if walked == Walked::All {
                effort.spend(VALUE_COST / 4);
                walked = step(Visited { key, version, value: Some(value) }, effort, visit)?;
            }
            if walked != Walked::All {
                return Ok(walked);
            }
            from = [&key[..], &[0]].concat().into();
        }
        unchanged(&from, to, effort, visit)
    }
}

/// Changes that operations of a transaction have made.
#[derive(Clone, Default)]
pub(super) struct Changes {
    /// Keys that were removed. Some of them may have been put since.
    removed: KeySet,
    put: BTreeMap<Bytes, (Version, Bytes)>,
}

impl Changes {
    /// Returns the version and the value after a put of a transaction that saw the revision `seen`, and has made its changes
    /// at `revision`.
    pub(super) fn result_of(
        &self,
        rows: &dyn VersionsRead,
        put: &Put,
        seen: u64,
        revision: u64,
    ) -> io::Result<(Version, Bytes)> {
        let before = keys::find(rows, &put.key, seen)?;
        let value = match (&put.value, &before) {
            (Some(value), _) => value.clone(),
            (None, Some(before)) => before.value(rows)?,
            (None, None) => {
                return Err(io::Error::other("a put has kept the value of a key that did not exist"));
            }
        };
        let before = before.map(|before| before.version);
        let tag = put.lease.or_else(|| Some(before?.tag)).unwrap_or(0);
        let replaced = before.filter(|_| !self.removed.contains(&put.key));
        let version = Version {
            revision,
            created: replaced.map_or(revision, |replaced| replaced.created),
            number: replaced.map_or(1, |replaced| replaced.number + 1),
            tag,
            size: value.len() as u32,
        };
        Ok((version, value))
    }

    /// Adds a put with its [result](Changes::result_of).
    pub(super) fn add_put(&mut self, put: &Put, result: (Version, Bytes)) {
        self.put.insert(put.key.clone(), result);
    }

    /// Adds a delete.
    pub(super) fn add_delete(&mut self, keys: &KeyRange) {
        while let Some((key, _)) = self.put.range(keys.from.clone()..).next()
            && keys.contains(key)
        {
            self.put.remove(&key.clone());
        }
        self.removed.insert(keys.clone());
    }
}
