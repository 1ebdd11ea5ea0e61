//! Calls off a replacement that this member began while its volume was missing.
//!
//! If the volume returns before the new node has its vote, the old one is still the voter and simply resumes. The new one would
//! stay a learner forever, at an address at which it no longer runs.

use std::time::Duration;

use kv_client_protocol::api::MemberChange;

use super::serving;
use super::setup::StartupConfig;
use crate::server::Server;

/// Removes the unfinished successor at this node's own address, if the node finds one when it first serves.
pub(super) async fn remove_successor(startup: &StartupConfig, server: &Server) {
    if !startup.replaces_lost() || !startup.standing.has_served {
        return;
    }
    loop {
        // The read brings the members up to date, so a successor that has just got its vote is not taken for a learner.
        if serving::serves(startup, server).await {
            let Some(successor) = Successor::of(server) else { return };
            match successor.remove(startup, server).await {
                Ok(()) => return,
                Err(reason) => tracing::debug!(reason, "the unfinished replacement is not called off yet"),
            }
        }
        startup.runtime.sleep(PAUSE).await;
    }
}

/// Learner that was to replace this voter, and has its address.
struct Successor {
    cluster: u128,
    id: u64,
    address: String,
}

impl Successor {
    fn of(server: &Server) -> Option<Self> {
        let status = server.node().status();
        let own = status.members.iter().find(|member| member.id == status.id && member.voter)?;
        let learner = status.members.iter().find(|member| !member.voter && member.address == own.address)?;
        Some(Self { cluster: status.cluster?, id: learner.id, address: own.address.clone() })
    }

    async fn remove(&self, startup: &StartupConfig, server: &Server) -> Result<(), String> {
        let contact = startup.contact(std::slice::from_ref(&self.address))?;
        // A host name may have passed to a new machine, on which the successor runs.
        let (_, there) = contact.member(self.cluster, &self.address).await.ok_or("its address is silent")?;
        if there.id != server.node().status().id {
            return Ok(());
        }

        let removal = contact.client.member_change(MemberChange::Remove { id: self.id });
        removal.await.map_err(|error| error.to_string())?;
        startup.surroundings.tell(&format!(
            "this member has its data again, so its replacement by node {} is called off",
            self.id
        ));
        Ok(())
    }
}

const PAUSE: Duration = Duration::from_secs(1);
