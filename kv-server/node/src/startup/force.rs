//! `--force-new-cluster`. etcd drops the other members at once, also those of a cluster that serves. This node gives them
//! up only if they are no quorum, and if none of them runs out of its reach, where it could go on as a second cluster.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use raft_node::startup::{Decision, Wait};
use raft_node::status::Status;

use super::reach;
use super::setup::StartupConfig;
use crate::server::Server;

/// Completes when the node must make a new cluster of its data. Once it has served, it never does.
pub(super) async fn until_due(startup: &StartupConfig, server: &Server) {
    let node = server.node();
    let started = startup.runtime.now();
    let mut lacking_count = 0;
    let mut told = String::new();
    while startup.standing.is_forced && !node.status().is_ready() {
        startup.runtime.sleep(INTERVAL).await;
        let own = node.status();
        let decision = node.decision();
        let is_member = decision == Decision::Resume && !own.members.is_empty();
        let minority = if is_member { minority(startup, &own).await } else { None };
        lacking_count = if minority.is_some() { lacking_count + 1 } else { 0 };
        let is_restored =
            matches!(decision, Decision::Wait(Wait::Heirs(_) | Wait::Restorers(_) | Wait::Founder));
        if lacking_count < LOOKS && !(is_restored && startup.runtime.now() - started >= PATIENCE) {
            continue;
        }

        let others = if is_member { other_voters(&own) } else { startup.others() };
        let sentence = match reach::out_of_reach(startup, &others).await {
            Some(silence) => format!("waits while that member runs, because it could go on too: {silence}"),
            None if is_member => match minority.and_then(|minority| minority.further_ahead) {
                Some(address) => format!(
                    "waits, because the member at {address} has newer writes. Set the flag on that member instead, or stop it to \
                     give them up"
                ),
                None => return,
            },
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
            startup.surroundings.tell(&format!("--force-new-cluster {sentence}"));
            told = sentence;
        }
    }
    pending().await
}

fn other_voters(own: &Status) -> Vec<String> {
    own.members.iter().filter(|it| it.voter && it.id != own.id).map(|it| it.address.clone()).collect()
}

/// Running members that are no quorum.
struct Minority {
    /// Address of the one with the newest log, if that has entries that this node lacks.
    further_ahead: Option<String>,
}

/// Returns `None` if a majority of the voters runs, or another member has a leader.
async fn minority(startup: &StartupConfig, own: &Status) -> Option<Minority> {
    let voter_count = own.members.iter().filter(|member| member.voter).count();
    let others = other_voters(own);
    // In doubt, the cluster is left as it is.
    let contact = startup.contact(&others).ok()?;
    let cluster = own.cluster?;
    let answers = join_all(others.iter().map(|address| contact.member(cluster, address))).await;
    let running: Vec<_> =
        others.iter().zip(answers).filter_map(|(address, answer)| Some((address, answer?.1))).collect();

    // This is 0 for a learner.
    let own_vote = voter_count - others.len();
    let is_majority = 2 * (running.len() + own_vote) > voter_count;
    if is_majority || running.iter().any(|(_, status)| status.ready) {
        return None;
    }

    let further_ahead = match running.into_iter().max_by_key(|(_, status)| (status.term, status.last_log)) {
        Some((address, newest)) if is_ahead(&newest, own) => Some(address.clone()),
        _ => None,
    };
    Some(Minority { further_ahead })
}

/// Returns whether another member has entries that this node lacks.
fn is_ahead(other: &kv_client::api::Status, own: &Status) -> bool {
    let has_other_log =
        other.last_log != own.last_log_index || other.committed > own.committed.map(|it| it.index);
    // Without a quorum no term begins, so a member with a later one has followed a leader that this node has missed.
    has_other_log && (other.term, other.last_log) > (own.vote.term, own.last_log_index)
}

/// Number of looks in a row that must find no quorum, and the pause before each.
const LOOKS: u32 = 3;
const INTERVAL: Duration = Duration::from_millis(500);
/// Time in which members that start together with a restored one still count.
const PATIENCE: Duration = Duration::from_secs(5);
