//! `--force-new-cluster`. etcd drops the other members at once, also those of a cluster that serves. This node gives them
//! up only if they are no quorum, and if none of them runs out of its reach, where it could go on as a second cluster.

use std::future::pending;
use std::time::Duration;

use raft_node::startup::{Decision, Survivors, Wait};

use super::reach;
use super::setup::StartupConfig;
use crate::server::Server;

/// Completes when the node must make a new cluster of its data. Once it has served, it never does.
pub(super) async fn until_due(startup: &StartupConfig, server: &Server) {
    let node = server.node();
    let mut stuck_since = startup.runtime.now();
    let mut told = String::new();
    while startup.standing.is_forced && !node.status().is_ready() {
        startup.runtime.sleep(INTERVAL).await;
        if !is_stuck(server) {
            stuck_since = startup.runtime.now();
        }
        if startup.runtime.now() - stuck_since < STUCK_TIMEOUT {
            continue;
        }

        // The search takes seconds, so all else is judged after it.
        let unheard = running_unheard(startup, server).await;
        let sentence = match (unheard, node.decision(), node.survivors()) {
            _ if !is_stuck(server) => continue,
            (Some(cause), ..) => format!("waits while that member runs, because it could go on too: {cause}"),
            (_, Decision::Resume, Survivors::Ahead(address)) => format!(
                "waits, because the member at {address} has newer writes. Set the flag on that member instead, or stop it to \
                 give them up"
            ),
            (_, Decision::Resume, _) => return,
            (_, Decision::Wait(Wait::Founder), _) => {
                "has no effect here, because another running member goes first: set it on that one".to_owned()
            }
            _ => {
                node.give_up_absent();
                "gives up the members that do not answer. Unless most members run, writes that only those have are lost"
                    .to_owned()
            }
        };
        if sentence != told {
            startup.surroundings.tell(&format!("--force-new-cluster {sentence}"));
            told = sentence;
        }
    }
    pending().await
}

/// Returns whether the node cannot serve with the members that it hears.
fn is_stuck(server: &Server) -> bool {
    match server.node().decision() {
        Decision::Resume => server.node().survivors() != Survivors::Quorum,
        decision => matches!(decision, Decision::Wait(Wait::Heirs(_) | Wait::Restorers(_) | Wait::Founder)),
    }
}

/// Describes a member that runs, although the decision has no report of it. One that has only just become reachable counts.
async fn running_unheard(startup: &StartupConfig, server: &Server) -> Option<String> {
    let own = server.node().status();
    let mut addresses = match server.node().decision() {
        Decision::Resume => {
            own.members.into_iter().filter(|it| it.id != own.id).map(|it| it.address).collect()
        }
        _ => startup.server.others(),
    };
    addresses.retain(|address| !server.node().has_heard(address));

    let silences = reach::examine(startup, &addresses).await;
    addresses.iter().find_map(|address| match silences.iter().find(|it| it.address == *address) {
        Some(silence) => silence.is_running().then(|| silence.to_string()),
        None => Some(format!("{address} has not reported its state yet")),
    })
}

const INTERVAL: Duration = Duration::from_millis(500);
/// Time in which members that start together with this one still count.
const STUCK_TIMEOUT: Duration = Duration::from_secs(5);
