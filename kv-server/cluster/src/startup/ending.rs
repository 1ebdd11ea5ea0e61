//! End of a node that has stopped by itself. Its process exits only after the reason is durable, because a supervisor starts
//! the next one at once.

use std::time::Duration;

use raft_node::startup::DamagedData;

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
            tell_staying(startup, &format!("{reason} ({error})"));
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

/// As [`prepare`], for a start that has found damage, and may rebuild the node. The damaged files are its record.
pub(super) async fn prepare_at_start(startup: &StartupConfig, data: &DamagedData) -> Ending {
    let before = startup.data_dir.state().ok();
    tracing::warn!("the data cannot be repaired, so this node asks the other members whether they serve");
    let Err(obstacle) = rebuild::begin(startup, data).await else { return Ending::Rebuild };
    startup.tell_not_rebuilt(&obstacle);

    let is_emptied = || {
        before
            .as_ref()
            .zip(startup.data_dir.state().ok())
            .is_some_and(|(before, now)| now.is_emptied_since(before))
    };
    if is_emptied() {
        tell_staying(startup, "the damaged data was deleted during this start");
    }
    while is_emptied() {
        startup.runtime.sleep(PAUSE).await;
        if rebuild::begin(startup, data).await.is_ok() {
            return Ending::Rebuild;
        }
    }
    Ending::Recorded
}

fn tell_staying(startup: &StartupConfig, reason: &str) {
    startup.surroundings.tell(&format!(
        "{reason}. This node serves nothing, but does not exit, because it cannot record that. Restart it only if the other \
         members serve, or after a restore: without their data, nodes bootstrap an empty cluster"
    ));
}

/// Time between two attempts.
const PAUSE: Duration = Duration::from_secs(2);
