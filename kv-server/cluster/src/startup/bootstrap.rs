//! Keeps empty nodes from bootstrapping a cluster in the place of one whose volumes are missing.
//!
//! A node objects if its [`Evidence`] or its backups show an earlier cluster, or cannot be read. One objection holds all
//! founders back, until an operator orders one of them to start over. Joins, replacements and restores do not ask.

use std::time::Duration;

use futures_util::future::join;
use raft_node::snapshot::on_thread;
use raft_node::status::Status;

use super::evidence::Evidence;
use super::setup::StartupConfig;
use crate::server::Server;

/// Returns the objection with which the node starts. It has not looked at its backups yet.
pub(super) fn first_objection(startup: &StartupConfig) -> Option<String> {
    let unsearched = || {
        let target = &startup.server.backups.as_ref()?.target;
        Some(format!("is still looking for backups of an earlier cluster in {target}"))
    };
    startup.evidence.as_ref().and_then(Evidence::objection).or_else(unsearched)
}

/// Accompanies the node until it has a cluster, and then records that.
pub(super) async fn guard(startup: &StartupConfig, server: &Server) {
    let hold_back = async {
        tokio::select! {
            biased;
            () = take_orders(startup, server) => {}
            never = search_backups(startup, server) => never,
        }
    };
    join(record_cluster(startup, server), hold_back).await;
}

/// Writes the evidence as soon as the node has a cluster, which is an election before its first write.
async fn record_cluster(startup: &StartupConfig, server: &Server) {
    let Some(evidence) = startup.evidence.clone() else { return };
    let cluster = loop {
        let deadline = startup.runtime.now() + SEARCH_INTERVAL;
        let status = server.node().wait_for(|status| status.cluster.is_some(), deadline).await;
        if let Ok(Status { cluster: Some(cluster), .. }) = status {
            break cluster;
        }
    };

    let path = evidence.path.clone();
    // A member must be able to serve beside a full or read-only file system, also right after an update.
    if let Err(error) = on_thread(&startup.runtime, "evidence", async move { evidence.record(cluster) }).await
    {
        tracing::warn!(
            %error,
            path,
            "this node cannot record its cluster, so it will not notice if all volumes are missing at a later start. \
             Set evidence_dir to a directory that it can write to"
        );
    }
}

/// Passes the orders to start over on to the node, until it has a cluster.
async fn take_orders(startup: &StartupConfig, server: &Server) {
    let mut is_told = false;
    while server.node().status().cluster.is_none() {
        // The command reports an order that is not taken.
        if startup.data_dir.take_start_over().unwrap_or(false) {
            if !std::mem::replace(&mut is_told, true) {
                tracing::warn!("an operator has ordered to start over with an empty cluster");
            }
            server.node().start_over();
        }
        startup.runtime.sleep(ORDER_INTERVAL).await;
    }
}

/// Keeps the objection in line with the target, which an operator may repair or empty. Never completes.
async fn search_backups<T>(startup: &StartupConfig, server: &Server) -> T {
    let has_evidence = startup.evidence.as_ref().is_some_and(|it| it.objection().is_some());
    let Some(backups) = server.backups().filter(|_| !has_evidence) else {
        return std::future::pending().await;
    };
    let mut has_failed = false;
    loop {
        let found = backups.objection_to_bootstrap().await;
        let is_failure = found.is_err();
        match found {
            Ok(objection) => server.node().set_objection(objection),
            // The text may differ with each attempt, and only a cause that lasts is reported.
            Err(_) if has_failed => {}
            // An outage that takes all volumes can take the target too.
            Err(error) => server
                .node()
                .set_objection(Some(format!("cannot look for backups of an earlier cluster ({error})"))),
        }
        has_failed = is_failure;
        startup.runtime.sleep(SEARCH_INTERVAL).await;
    }
}

/// Time between two looks for an order.
const ORDER_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two listings of the target.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3);
