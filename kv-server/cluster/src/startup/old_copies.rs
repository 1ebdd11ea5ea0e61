//! Space of the data that a node has set aside.

use std::time::Duration;

use kv_client_requests::size;
use raft_node::snapshot::on_thread;
use raft_node::status::Status;

use super::advice::{Advice, Notice};
use super::setup::StartupConfig;
use crate::server::Server;

/// Deletes the spare copies of earlier rebuilds, once this member votes again.
pub(super) async fn delete_spare(startup: &StartupConfig, server: &Server) {
    let Ok(state) = startup.data_dir.state() else { return };
    if state.aside_names().len() < 2 {
        return;
    }
    let cluster = loop {
        let status = server.node().status();
        match status.cluster {
            Some(cluster) if votes(&status) && server.node().has_data() => break cluster,
            _ => startup.runtime.sleep(INTERVAL).await,
        }
    };

    for copy in state.spare_copies(cluster) {
        let data_dir = startup.data_dir.clone();
        let name = copy.clone();
        // Large files take seconds to delete, and this is the thread of consensus.
        match on_thread(&startup.runtime, "old copies", async move { data_dir.delete_copy(&name) }).await {
            Ok(()) => startup
                .surroundings
                .tell(&format!("the damaged data in {copy} is deleted, because this member votes again")),
            Err(error) => tracing::warn!(%error, copy, "damaged data could not be deleted"),
        }
    }
}

fn votes(status: &Status) -> bool {
    status.is_ready() && status.members.iter().any(|member| member.voter && member.id == status.id)
}

/// Tells the operator once if the disk fills up while it has set-aside directories.
pub(super) async fn watch_space(startup: &StartupConfig, server: &Server) {
    if startup.data_dir.state().is_ok_and(|state| state.aside_names().is_empty()) {
        return;
    }
    while !server.node().condition().is_disk_full {
        startup.runtime.sleep(INTERVAL).await;
    }
    advise(startup);
}

/// Names the set-aside directories, if there are any, to the operator of a node that lacks space.
pub(super) fn advise(startup: &StartupConfig) {
    let asides = startup.data_dir.state().map(|state| state.aside_names()).unwrap_or_default();
    if asides.is_empty() {
        return;
    }
    let taken = size::text(startup.data_dir.size_of(&asides));
    let cause =
        format!("this node lacks disk space, and its former data in {} takes {taken}", asides.join(", "));
    startup.surroundings.advise(Some(&Notice { cause, advice: Advice::FreeSpace(asides) }));
}

const INTERVAL: Duration = Duration::from_secs(1);
