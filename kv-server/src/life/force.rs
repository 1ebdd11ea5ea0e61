//! `--force-new-cluster`. etcd drops the other members at once, also those of a cluster that serves. This node gives them
//! up only if they are no quorum, and if none of them runs out of its reach, where it could go on as a second cluster.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use raft_node::life::{Decision, Wait};
use raft_node::status::Status;

use super::reach;
use super::setup::Life;
use crate::server::Server;

/// Completes when the node must make a new cluster of its data. Once it has served, it never does.
pub(super) async fn until_due(life: &Life, server: &Server) {
    let node = server.node();
    let started = life.runtime.now();
    let mut lacking_count = 0;
    let mut told = String::new();
    while life.settings.is_forced && !node.status().is_ready() {
        life.runtime.sleep(INTERVAL).await;
        let own = node.status();
        let decision = node.decision();
        let is_member = decision == Decision::Resume && !own.members.is_empty();
        lacking_count = if is_member && !has_quorum(life, &own).await { lacking_count + 1 } else { 0 };
        let is_restored =
            matches!(decision, Decision::Wait(Wait::Heirs(_) | Wait::Restorers(_) | Wait::Founder));
        if lacking_count < LOOKS && !(is_restored && life.runtime.now() - started >= PATIENCE) {
            continue;
        }

        let others = if is_member { other_voters(&own) } else { life.others() };
        let sentence = match reach::out_of_reach(life, &others).await {
            Some(silence) => format!("waits while that member runs, because it could go on too: {silence}"),
            None if is_member => return,
            None if decision == Decision::Wait(Wait::Founder) => {
                "has no effect here, because another running member goes first: set it on that one".to_owned()
            }
            None => {
                node.give_up_absent();
                "gives up the members that do not answer. Unless most members run, writes that only those have are lost"
                    .to_owned()
            }
        };
        if sentence != told {
            tracing::warn!("--force-new-cluster {sentence}");
            told = sentence;
        }
    }
    pending().await
}

fn other_voters(own: &Status) -> Vec<String> {
    own.members.iter().filter(|it| it.voter && it.id != own.id).map(|it| it.address.clone()).collect()
}

/// Returns whether a majority of the voters runs, or another member has a leader.
async fn has_quorum(life: &Life, own: &Status) -> bool {
    let voter_count = own.members.iter().filter(|member| member.voter).count();
    let others = other_voters(own);
    // In doubt, the cluster is left as it is.
    let (Ok(contact), Some(cluster)) = (life.contact(&others), own.cluster) else { return true };
    let answers = join_all(others.iter().map(|address| contact.member(cluster, address))).await;
    let running: Vec<_> = answers.into_iter().flatten().collect();
    let own_vote = voter_count - others.len();
    running.iter().any(|(_, status)| status.ready) || 2 * (running.len() + own_vote) > voter_count
}

/// Number of looks in a row that must find no quorum, and the pause before each.
const LOOKS: u32 = 3;
const INTERVAL: Duration = Duration::from_millis(500);
/// Time in which members that start together with a restored one still count.
const PATIENCE: Duration = Duration::from_secs(5);
