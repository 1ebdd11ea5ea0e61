//! Reports the changes of the leader.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::KvNodeClient;
use kv_client::survey::Survey;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;

use crate::process::output::say;

/// Pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(250);
/// Time limit for the answer of a node.
const ANSWER: Duration = Duration::from_millis(500);
/// Rounds without a leader before that is reported. An ordinary election, or one late answer, takes fewer.
const LEADERLESS_ROUNDS: u32 = 4;

/// Prints the leader, and then each change. Never returns.
pub(super) async fn report(runtime: &Runtime, addresses: &[SocketAddr], peer: &Peer) {
    let nodes: Vec<KvNodeClient> =
        addresses.iter().map(|address| KvNodeClient::new(peer.remote(*address))).collect();
    let mut reported_term = None;
    let mut leaderless_rounds = 0;
    loop {
        let answers = join_all(nodes.iter().map(|node| node.status().timeout(ANSWER).into_future())).await;
        match Survey::new(answers.iter().flatten()).leader().filter(|leader| leader.ready) {
            Some(leader) => {
                leaderless_rounds = 0;
                if reported_term.is_none_or(|term| term < leader.term) {
                    say(&format!("node {} is the leader (term {})", leader.id, leader.term));
                    reported_term = Some(leader.term);
                }
            }
            None if reported_term.is_some() => {
                leaderless_rounds += 1;
                if leaderless_rounds == LEADERLESS_ROUNDS {
                    say("no leader with a majority answers");
                    reported_term = None;
                }
            }
            None => {}
        }
        runtime.sleep(PAUSE).await;
    }
}
