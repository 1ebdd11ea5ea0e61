//! Checks after the faults have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_client::api::{
    AuthAnswer, AuthQuestion, Consistency, Item, KeyRange, LeasesRequest, Operation, PAGE_KEYS_MAX,
    Transaction, Wanted,
};
use kv_client::{Client, Refusal, Token};

use super::operator::Outcome;
use super::sites::{self, Site, Sites};
use crate::cluster::sim::RECOVERY_MAX;
use crate::workload::Worker;
use crate::workload::switch::direct;

/// All that a follower copies.
#[derive(Debug, PartialEq, Eq)]
struct Contents {
    revision: u64,
    /// Id and time to live of each lease.
    leases: Vec<(u64, u64)>,
    users: AuthAnswer,
    keys: Vec<Item>,
}

impl Contents {
    /// Describes the first difference.
    fn difference(&self, other: &Self) -> String {
        let lacks = |item: &&Item| !self.keys.contains(item) || !other.keys.contains(item);
        if let Some(item) = self.keys.iter().chain(&other.keys).find(lacks) {
            return format!("the key {:?} of revision {}", item.key, item.modified);
        }
        let rest = |Self { revision, leases, users, .. }: &Self| {
            format!("revision {revision}, leases {leases:?}, users {users:?}")
        };
        format!("{} instead of {}", rest(self), rest(other))
    }
}

/// Waits until every node serves the contents of the primary site, and the nodes of each site have one state.
///
/// # Errors
/// Describes the last difference.
pub(super) async fn converge(sites: &Sites, worker: &Worker, primary: Site) -> Result<(), String> {
    let clock = sites.clock();
    let deadline = clock.now() + RECOVERY_MAX;
    replace_leases(&worker.client.with_timeout(RECOVERY_MAX)).await?;
    loop {
        clock.sleep(COMPARE_PAUSE).await;
        let compared = compare(worker, primary).await;
        if compared.is_ok() || clock.now() >= deadline {
            return compared;
        }
    }
}

/// Revokes all leases, and grants one that outlasts the comparison. Otherwise the contents change for several seconds.
async fn replace_leases(client: &Client) -> Result<(), String> {
    let listed = client.leases(all_leases(Consistency::Linearizable)).await;
    let leases = listed.map_err(|error| format!("the leases cannot be listed: {error}"))?.leases;
    let then = leases.iter().map(|lease| Operation::Revoke { lease: lease.lease }).collect();
    let transaction = Transaction { then, grant_ms: Some(LAST_TTL_MS), ..Transaction::default() };
    let committed = client.commit(transaction).await.committed();
    committed.map(drop).map_err(|error| format!("the leases cannot be revoked: {error}"))
}

fn all_leases(consistency: Consistency) -> LeasesRequest {
    LeasesRequest { from: 0, limit: PAGE_KEYS_MAX, keys: false, consistency }
}

async fn compare(worker: &Worker, primary: Site) -> Result<(), String> {
    let mut expected = None;
    for site in [primary, primary.other()] {
        let mut states = BTreeSet::new();
        for node in site.nodes() {
            let client = direct(worker, node);
            let found =
                contents(client).await.map_err(|error| format!("node {node} does not serve: {error}"))?;
            match &expected {
                Some(expected) if *expected != found => {
                    return Err(format!(
                        "node {node} differs from the primary site: {}",
                        found.difference(expected)
                    ));
                }
                Some(_) => {}
                None => expected = Some(found),
            }
            let status = client.node(sites::address(node)).status().await;
            let status = status.map_err(|error| format!("node {node} gives no status: {error}"))?;
            states.insert((status.applied, status.state_hash));
        }
        if states.len() > 1 {
            return Err(format!("the nodes of the site {site:?} have these indexes and states: {states:?}"));
        }
    }
    Ok(())
}

async fn contents(client: &Client) -> Result<Contents, Refusal> {
    let (keys, at) = client.read_all(KeyRange::default(), Wanted::Values).await?;
    // A follower has no linearizable list of leases.
    let request = all_leases(Consistency::Stale);
    let leases = client.leases(request).await?.leases.iter().map(|it| (it.lease, it.ttl_ms)).collect();
    let users = client.auth(AuthQuestion::Users).await?;
    Ok(Contents { revision: at.revision, leases, users, keys })
}

/// Resolves each unknown outcome at the site of its session, unless that site was lost. Returns their number, and the
/// number of those that stay unknown.
pub(super) async fn resolve(sites: &Sites, worker: &Worker, outcome: &Outcome) -> (usize, usize) {
    let mut clients = Vec::new();
    for site in Site::BOTH.into_iter().filter(|site| *site == Site::Second || outcome.loss.is_none()) {
        if let Some((node, server)) = sites.servers(site).first() {
            clients.push((server.node().cluster(), direct(worker, *node).with_timeout(RECOVERY_MAX)));
        }
    }
    let client_for = |token: &Token| clients.iter().find(|it| it.0 == Some(token.cluster)).map(|it| &it.1);
    worker.recorder.resolve_with(client_for, sites.clock().now() + RECOVERY_MAX).await
}

const LAST_TTL_MS: u64 = 600_000;
/// Time between two comparisons.
const COMPARE_PAUSE: Duration = Duration::from_millis(500);
