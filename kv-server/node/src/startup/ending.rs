//! End of a node that has stopped by itself. Its process exits only after the reason is durable, because a supervisor starts
//! the next one at once.

use std::time::Duration;

use super::rebuild;
use super::setup::StartupConfig;
use crate::server::Server;

/// Way in which the process can end.
pub(super) enum Ending {
    /// The next start sets the data aside.
    Rebuild,
    /// The next start finds the reason.
    Recorded,
}

/// Waits until the process can end. Meanwhile the node does not vote, and refuses all requests.
pub(super) async fn prepare(startup: &StartupConfig, server: &Server, reason: &str) -> Ending {
    let node = server.node();
    let mut is_first_round = true;
    loop {
        let recorded = node.record_stop().await;
        let data = node.damaged_data();
        let wants_rebuild = server.is_damaged() && rebuild::is_wanted(startup, &data);
        if is_first_round && (wants_rebuild || recorded.is_err()) {
            node.withdraw().await;
        }
        if is_first_round && let Err(error) = &recorded {
            startup.surroundings.tell(&format!(
                "{reason}. This node serves nothing, but does not exit, because it cannot record that ({error}). Restart it \
                 only if the other members serve, or after a restore: without their data, nodes bootstrap an empty cluster"
            ));
        }

        if wants_rebuild {
            match rebuild::begin(startup, &data).await {
                Ok(()) => return Ending::Rebuild,
                Err(obstacle) if is_first_round => startup.tell_not_rebuilt(&obstacle),
                Err(_) => {}
            }
        }
        // The wait for the other members takes long enough for a clean-up job to delete the record too.
        if recorded.is_ok() && (!wants_rebuild || node.record_stop().await.is_ok()) {
            return Ending::Recorded;
        }
        is_first_round = false;
        startup.runtime.sleep(PAUSE).await;
    }
}

/// Time between two attempts.
const PAUSE: Duration = Duration::from_secs(2);
