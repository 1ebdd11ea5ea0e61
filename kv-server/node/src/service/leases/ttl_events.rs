//! Expiries and removed TTLs, as the history shows them.

use std::io;

use kv_client_protocol::api::{At, ChangeId, KeyRange, Login, TtlEvent, TtlEventsReply, TtlEventsRequest};
use kv_server_machine::lease::EXPIRY_WRITER;
use kv_server_machine::{compaction, row_key, standby};
use raft_node::machine::VersionsRead;
use raft_node::outcome::Consistency;
use rpc_core::runtime::Instant;

use crate::service::Running;
use crate::service::admit::access::may_read_range;
use crate::service::keys::read::reach;
use crate::types::Error;

/// Returns an event for each change. A key that the client may not read is no error, because a client that may only
/// write would then cause a denial with each command.
pub(crate) async fn find(
    running: Running,
    login: Login,
    request: TtlEventsRequest,
    deadline: Instant,
) -> Result<TtlEventsReply, Error> {
    let TtlEventsRequest { cluster, changes } = request;
    let revision = changes.iter().map(|change| change.revision).max().unwrap_or_default();
    reach(&running, At { cluster, revision }, deadline).await?;

    let read = |rows: &dyn VersionsRead| {
        let mut events = Vec::with_capacity(changes.len());
        for change in &changes {
            let may_read = may_read_range(rows, &login, KeyRange::of_key(change.key.clone()));
            events.push(if may_read { event(rows, change)? } else { TtlEvent::Unknown });
        }
        Ok(events)
    };
    // The past is the same on all nodes that have reached it.
    let events = running.read(Consistency::Stale, deadline, read).await?.value;
    Ok(TtlEventsReply { events })
}

fn event(rows: &dyn VersionsRead, change: &ChangeId) -> io::Result<TtlEvent> {
    if compaction::next_readable(rows, change.revision)? != change.revision {
        return Ok(TtlEvent::Unknown);
    }
    let row = row_key(&change.key);
    let Some(before) = change.revision.checked_sub(1).filter(|before| rows.next_kept(*before) == *before)
    else {
        return Ok(TtlEvent::Unknown);
    };
    let Some(version) = rows.next_version(&row, before).filter(|version| version.revision == change.revision)
    else {
        return Ok(TtlEvent::Unknown);
    };

    // The tag of a version is its lease, or 0.
    if rows.version(&row, before).is_none_or(|previous| previous.tag == 0) {
        return Ok(TtlEvent::Neither);
    }
    if !version.is_removal() {
        return Ok(if version.tag == 0 { TtlEvent::Persisted } else { TtlEvent::Neither });
    }

    // A standby receives the expiries of its source as deletes.
    if standby::role(rows).is_some() {
        return Ok(TtlEvent::Unknown);
    }
    let has_expired = rows.version_written(&row, &version)?.writer == EXPIRY_WRITER;
    Ok(if has_expired { TtlEvent::Expired } else { TtlEvent::Neither })
}
