//! Changes of keys with their writers.

use std::io;

use kv_client_protocol::api::{AuditReply, AuditRequest, AuditedChange, ChangesRequest, KvError};
use raft_node::machine::VersionsRead;

use super::Watches;
use super::subscriptions::Changed;
use super::watch::{Found, IfLarge};
use crate::service::admit::admitted::Admitted;
use crate::service::admit::origin::Origin;
use crate::service::keys::read::{self, writer};
use crate::types::Error;

impl Watches<'_> {
    /// Returns the next changes with their writers, or waits for one.
    pub(crate) async fn serve_audit(
        self,
        origin: Origin<'_>,
        mut admitted: Admitted<'_>,
        request: AuditRequest,
    ) -> Result<AuditReply, KvError> {
        // As a watch, this mostly waits.
        drop(admitted.permit.take());
        let Admitted { running, deadline, .. } = admitted;
        let AuditRequest { keys, after, wait_ms } = request;
        let poll =
            self.long_poll(origin, &admitted, &ChangesRequest { keys, after, wait_ms, previous: false });
        let work = async move {
            read::reach(running, after, deadline).await?;
            let Found { changes, next } = poll.answer(IfLarge::Refuse, audited).await?;
            Ok::<_, Error>(AuditReply {
                changes,
                revision: next.revision_before(),
                cluster: running.cluster()?,
            })
        };
        admitted.serve(work).await
    }
}

fn audited(
    changed: Changed,
    state: &dyn VersionsRead,
    _previous_left: &mut usize,
) -> io::Result<AuditedChange> {
    let written = state.version_written(&changed.row_key, &changed.version)?;
    Ok(AuditedChange {
        key: changed.key(),
        revision: changed.version.revision,
        version: changed.version.number,
        time_ms: written.time_ms,
        writer: writer(&written),
    })
}
