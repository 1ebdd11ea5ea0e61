//! Members with their names and URLs, and changes of them.

use std::time::Duration;

use kv_client_protocol::api::{
    ChangeError, Changed, KvError, Roster, RosterChange, RosterError, peer_address,
};
use raft_node::outcome::Consistency;
use rpc_core::runtime::{Instant, Runtime};

use crate::replica::refusal;
use crate::service::Running;
use crate::types::Error;

impl Running {
    /// Returns the members after catching up with the leader, if that is possible soon. Operators need the list most
    /// when there is no quorum.
    pub(crate) async fn recent_roster(
        &self,
        runtime: &Runtime,
        deadline: Instant,
    ) -> Result<Roster, KvError> {
        self.require_data(runtime, deadline).await?;

        let node = &self.node;
        if node.status().is_ready() {
            let deadline = deadline.min(runtime.now() + CATCH_UP_TIME_MAX);
            let _ = node.read(Consistency::Linearizable, deadline, |_| Ok(())).await;
        }
        Ok(node.roster())
    }
}

/// Makes a change of the roster. The inner error is the leader's reason against it.
pub(in crate::service) async fn change_roster(
    running: &Running,
    change: RosterChange,
    deadline: Instant,
) -> Result<Result<Changed, RosterError>, Error> {
    if let RosterChange::Add { peer_urls, .. } | RosterChange::Update { peer_urls, .. } = &change
        && let Some(reason) = peer_urls.iter().find_map(|url| peer_address(url).err())
    {
        return Ok(Err(RosterError::Invalid { reason }));
    }
    let changed = running.node.change_roster(change, deadline).await;
    match changed.map_err(|error| error.with_refusal(|refused| refusal::of(refused, &running.node))) {
        Err(RosterError::Change(ChangeError::Refused(error))) => Err(Error::from(error)),
        changed => Ok(changed.map(|id| Changed { id })),
    }
}

/// Time for which a list of the members waits for the leader.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(500);
