//! Leases, users and members of the source. Their changes have no revisions, so they are compared from time to time.

use std::collections::BTreeMap;
use std::io;

use kv_server_machine::auth::AccessRows;
use kv_server_machine::lease::SourceLease;
use kv_server_machine::standby::{Fence, Step, UNKNOWN_TTL_MS};
use kv_server_machine::{auth, lease};

use super::work::{CHUNK_SIZE_MAX, Stop, Work};
use crate::etcd_snapshot::EtcdUsers;
use crate::standby::source::{Access, LEASES_MAX, SourceError};

/// Leases whose times to live are fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Asked {
    /// Those that this cluster does not know yet.
    New,
    /// All of them, because an id may have been granted again.
    All,
}

/// Makes the leases of this cluster those of the source. One that still has keys here stays until they are deleted.
/// Returns false if a lease has ended between the source's list and the question for it.
pub(super) async fn copy_leases(work: &Work<'_>, asked: Asked) -> Result<bool, Stop> {
    // Read first, so that no lease is taken for gone that the source has granted after its list.
    let own = own_leases(work).await?;
    let mut ids = work.source.lease_ids().await?;
    ids.sort_unstable();

    let is_empty = |id: u64| work.replicator.node.look(|rows, _| lease::key_count(rows, id) == 0);
    let gone: Vec<u64> =
        own.keys().copied().filter(|id| ids.binary_search(id).is_err() && is_empty(*id)).collect();
    for gone in gone.chunks(LEASES_MAX) {
        work.step(Step::Leases { present: Vec::new(), gone: gone.to_vec() }).await?;
    }

    ids.retain(|id| asked == Asked::All || own.get(id).is_none_or(|own| own.ttl_ms == UNKNOWN_TTL_MS));
    let mut is_complete = true;
    for ids in ids.chunks(LEASES_MAX) {
        let mut present = work.source.leases(ids.to_vec()).await?;
        is_complete &= present.len() == ids.len();
        present.retain(|lease| lease.id != 0 && own.get(&lease.id) != Some(lease));
        if !present.is_empty() {
            work.step(Step::Leases { present, gone: Vec::new() }).await?;
        }
    }
    Ok(is_complete)
}

async fn own_leases(work: &Work<'_>) -> io::Result<BTreeMap<u64, SourceLease>> {
    let mut all = BTreeMap::new();
    let mut from = Some(0);
    while let Some(first) = from {
        let page = work.replicator.node.look(|rows, _| lease::list(rows, first, LEASES_MAX))?;
        from = page.last().and_then(|(last, _)| last.checked_add(1));
        all.extend(page.iter().map(|(id, found)| (*id, found.for_standby(*id))));
        tokio::task::yield_now().await;
    }
    Ok(all)
}

/// Makes the users and roles of this cluster those of the source, unless they have its version. Returns whether the source
/// tells that version without a snapshot.
///
/// # Errors
/// [`Stop::UncheckedAccess`] if anyone may have made the changes. None of them is copied then.
pub(crate) async fn copy_access(work: &Work<'_>) -> Result<bool, Stop> {
    // Read first: a change in between then only causes another copy.
    let mut version = work.source.access_version().await?;
    let tells_version = version.is_some();
    let known_version = work.standby()?.access_version;
    if tells_version && version == known_version {
        return Ok(true);
    }
    let access = work.source.access().await?;
    let own = work.replicator.node.look(|rows, _| AccessRows::read(rows))?;
    let wanted = match access {
        Access::Rows(rows) => AccessRows::from_list(rows),
        Access::Etcd { is_on, roles, users, version: of_snapshot, is_open_when_fenced } => {
            // Each member of etcd 3.4 hashes a password with its own salt, so only the version shows that nothing has changed.
            version = version.or(of_snapshot);
            if version.is_some() && version == known_version {
                return Ok(tells_version);
            }

            // `follow check` lists what is left out.
            let users = EtcdUsers::of(is_on, roles, users, &mut |_, _| {});
            let users = users.map_err(|error| {
                SourceError::Refused(format!("the source's users cannot be copied: {error}"))
            })?;
            let wanted = own.after_import(users.into_commands(&work.replicator.runtime))?;
            let has_rights = work.replicator.node.look(|rows, _| auth::is_on(rows));
            if wanted != own && has_rights && is_open_when_fenced && may_have_been_fenced(work).await? {
                return Err(Stop::UncheckedAccess);
            }
            wanted
        }
    };

    let mut changes = Vec::new();
    let mut size = 0;
    for (row, value) in own.changes_to(&wanted) {
        let added = row.len() + value.as_ref().map_or(0, bytes::Bytes::len) + ROW_OVERHEAD;
        if size > 0 && size + added > CHUNK_SIZE_MAX {
            work.step(Step::Access { changes: std::mem::take(&mut changes), version: None }).await?;
            size = 0;
        }
        size += added;
        changes.push((row, value));
    }
    if !changes.is_empty() || version != known_version {
        work.step(Step::Access { changes, version }).await?;
    }
    Ok(tells_version)
}

/// Returns whether the source has had the fence of this switch, or may have. It need not have it now: whoever can change
/// users behind the fence can lift it too.
async fn may_have_been_fenced(work: &Work<'_>) -> Result<bool, Stop> {
    let standby = work.standby()?;
    Ok(standby.fence == Fence::MaybeRaised && (standby.has_tried_fence || work.source.is_fenced().await?))
}

/// Notes the addresses of the source's members. A switch asks all of them whether they still run.
pub(super) async fn copy_members(work: &Work<'_>) -> Result<(), Stop> {
    let members = work.source.members().await?;
    if members != work.standby()?.members {
        work.step(Step::Members(members)).await?;
    }
    Ok(())
}

/// Upper bound of the bytes that a command adds to a row.
const ROW_OVERHEAD: usize = 16;
