//! Rebuild of a member that cannot repair its data, with `replace_lost`: it sets the data aside, and starts empty. From then
//! on it is a member that has lost its data, and `rejoin` or `size::applicant` re-adds it.

use std::time::Duration;

use kv_client_protocol::api::Status;
use raft_node::startup::{DamagedData, Home};

use super::setup::{Contact, StartupConfig};

/// Lets the next start set `data` aside, if the other members have all of it. The node must have stopped voting.
///
/// # Errors
/// Returns why the data stays.
pub(super) async fn begin(startup: &StartupConfig, data: &DamagedData) -> Result<(), String> {
    let cluster = data.cluster.ok_or("it cannot read which cluster its data belongs to")?;
    if data.is_widespread {
        return Err("the other members have the same damage".to_owned());
    }
    let state = startup.data_dir.state().map_err(|_| "it cannot read its data directory")?;
    if let Some(limit) = state.rebuild_limit(startup.runtime.wall_ms()) {
        return Err(limit.to_string());
    }

    let home = wait_for_others(startup, cluster, &other_addresses(startup, data)).await?;
    let begun = startup.data_dir.begin_rebuild(home, startup.runtime.wall_ms());
    begun.map_err(|error| format!("it cannot set its data aside: {error}"))
}

/// Returns whether the settings allow a rebuild, and there are members to copy from.
pub(super) fn is_wanted(startup: &StartupConfig, data: &DamagedData) -> bool {
    startup.replaces_lost() && !other_addresses(startup, data).is_empty()
}

fn other_addresses(startup: &StartupConfig, data: &DamagedData) -> Vec<String> {
    let mut addresses = [startup.server.others(), data.addresses.clone()].concat();
    addresses.retain(|address| address != startup.server.node.address());
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

async fn wait_for_others(
    startup: &StartupConfig,
    cluster: u128,
    addresses: &[String],
) -> Result<Home, String> {
    let contact = startup.contact(addresses)?;
    let deadline = startup.runtime.now() + QUORUM_TIME_MAX;
    loop {
        if let Some((_, leader)) = contact.leader(cluster, addresses).await
            && is_followed_by_majority(&contact, cluster, &leader).await
        {
            let mut addresses: Vec<String> =
                leader.members.into_iter().map(|member| member.address).collect();
            addresses.retain(|address| address != startup.server.node.address());
            return Ok(Home { cluster, addresses, is_newcomer: false });
        }
        if startup.runtime.now() >= deadline {
            return Err(format!("the other members are no serving quorum of its cluster, {cluster:032x}"));
        }
        startup.runtime.sleep(QUORUM_PAUSE).await;
    }
}

/// Returns whether most voters are ready in the term of `leader`. This node is not among them, and a member with damage of
/// its own is not ready. No later term can have had a quorum then, so that leader has every committed entry.
async fn is_followed_by_majority(contact: &Contact, cluster: u128, leader: &Status) -> bool {
    let voters = || leader.members.iter().filter(|member| member.voter);
    let mut ready_count = 0;
    for voter in voters() {
        let follows = |status: &Status| {
            status.ready
                && status.term == leader.term
                && (status.id, status.incarnation) == (voter.id, voter.incarnation)
        };
        if voter.id == leader.id
            || contact.member(cluster, &voter.address).await.is_some_and(|(_, it)| follows(&it))
        {
            ready_count += 1;
        }
    }
    ready_count > voters().count() / 2
}

/// Time for which the other members can regain their quorum. The next start waits again.
const QUORUM_TIME_MAX: Duration = Duration::from_secs(15);
const QUORUM_PAUSE: Duration = Duration::from_millis(200);
