//! Accidents with a standby of the cluster. Each has a new one, which is retired afterwards.

use std::net::SocketAddr;
use std::time::Duration;

use kv_client::api::{FollowOrder, FollowPhase, FollowStatus, KvStandbyClient, SourceConfig, SourceKind};
use kv_server::server::Server;
use raft_node::machine::HistoryLimits;

use super::copies::{self, Images};
use super::outpost::Outpost;
use super::scribe;
use super::staff::Operator;
use super::state::{self, Keys};
use crate::plan::FaultKind;

/// Has one accident, with a healthy cluster.
pub(super) async fn accident(operator: &mut Operator) -> Result<(), String> {
    let outpost = Outpost::new(&operator.machines);
    let standby = outpost.start().await?;
    operator.machines.note("operator", "starts a standby".to_owned());
    order(operator, Outpost::address(), follow(members(operator), false)).await?;
    if operator.random.below(12) == 0 {
        scribe::write_large(operator).await;
    }
    scribe::work(operator, Duration::from_secs(1)).await;
    await_copy(operator, &standby).await?;
    match operator.random.below(4) {
        0 => replace_source(operator, &outpost, &standby).await,
        1 => lose_standby_in_switch(operator, &outpost).await,
        2 => force_switch(operator, &outpost).await,
        _ => switch_and_back(operator, &outpost, &standby).await,
    }
}

/// Puts old images back on the source, which goes on and compacts. The standby must keep its copy until it is told otherwise.
async fn replace_source(operator: &mut Operator, outpost: &Outpost, standby: &Server) -> Result<(), String> {
    let old = Images::take(operator);
    copies::start_all(operator).await?;
    scribe::work(operator, Duration::from_secs(2)).await;
    await_copy(operator, standby).await?;
    let kept_revision = state::revision(standby);
    let kept = Keys::newest(standby)?;
    outpost.stop();

    operator.does(FaultKind::Members, "puts old images back on the source, which then compacts".to_owned());
    let present = Images::take(operator);
    old.run(operator).await?;
    for (_, server) in operator.machines.servers() {
        server.node().limit_history(HistoryLimits { size_max: u64::MAX, age_ms_max: 1_000 });
    }
    let has_compacted = || async {
        let oldest = operator.leader()?.1.node().look(|rows, _| rows.span().oldest);
        (oldest > kept_revision + 50).then_some(())
    };
    operator.eventually("a compaction", STEP_TIME_MAX, has_compacted).await?;

    let standby = outpost.start().await?;
    await_phase(operator, Outpost::address(), |phase| matches!(phase, FollowPhase::Halted(_))).await?;
    if Keys::at(&standby, kept_revision) != Some(kept) {
        return Err("the standby has given up its copy for a source with another history".to_owned());
    }

    present.run(operator).await?;
    order(operator, Outpost::address(), follow(members(operator), true)).await?;
    await_copy(operator, &standby).await
}

/// Loses the standby behind its fence, lifts that, and lets the standby boot again.
async fn lose_standby_in_switch(operator: &mut Operator, outpost: &Outpost) -> Result<(), String> {
    operator.does(FaultKind::Kill, "loses the standby in a switch".to_owned());
    order(operator, Outpost::address(), FollowOrder::Switch).await?;
    operator
        .eventually("the fence", Duration::from_secs(3), || async { is_fenced(operator).then_some(()) })
        .await?;
    // It may only be cut off, and keep what it has in memory.
    let restarts = operator.random.below(2) == 0;
    if restarts {
        outpost.stop()
    } else {
        outpost.cut_off()
    }
    unfence(operator).await?;
    operator.dawdle(3_000).await;

    if restarts {
        outpost.start().await?;
    }
    operator.machines.network.heal();
    let is_over = || async {
        let following = status(operator, Outpost::address()).await?.following?;
        (is_fenced(operator) || following.phase == FollowPhase::Following && !following.is_fencing)
            .then_some(())
    };
    operator.eventually("the end of the switch", STEP_TIME_MAX, is_over).await?;
    if is_fenced(operator) {
        return Err("a standby has raised a fence again that the operator had lifted".to_owned());
    }
    Ok(())
}

/// Forces a switch across a partition. The old site must be fenced when that heals, and the operator then goes back to it.
async fn force_switch(operator: &mut Operator, outpost: &Outpost) -> Result<(), String> {
    operator.does(FaultKind::Partition, "cuts the standby off, and forces a switch".to_owned());
    outpost.cut_off();
    order(operator, Outpost::address(), FollowOrder::Force).await?;
    scribe::work(operator, Duration::from_secs(1)).await;
    let written = outpost.client().put("forced", "").await.committed().map_err(|error| error.to_string())?;
    if written.revision <= state::revision(&operator.await_leader().await?.1) {
        return Err(format!("both sites have given out revision {}", written.revision));
    }
    if operator.random.below(2) == 0 {
        outpost.stop();
        outpost.start().await?;
    }

    operator.machines.network.heal();
    operator
        .eventually("the fence of the old site", STEP_TIME_MAX, || async {
            is_fenced(operator).then_some(())
        })
        .await?;
    unfence(operator).await?;
    operator.machines.clock().sleep(Duration::from_secs(3)).await;
    if is_fenced(operator) {
        return Err("the old site is fenced again, although the operator has lifted that".to_owned());
    }
    Ok(())
}

/// Moves to the standby, writes there, and moves back.
async fn switch_and_back(operator: &mut Operator, outpost: &Outpost, standby: &Server) -> Result<(), String> {
    operator.does(FaultKind::Transfer, "switches to the standby, and back".to_owned());
    switch(operator, Outpost::address()).await?;
    let (leader, server) = operator.await_leader().await?;
    if Keys::newest(&server)? != Keys::newest(standby)? {
        return Err("the two sites differ after a switch".to_owned());
    }

    let written = outpost.client().put("away", "").await.committed().map_err(|error| error.to_string())?;
    let home = operator.machines.network.address(leader);
    order(operator, home, follow(vec![Outpost::address()], false)).await?;
    let has_caught_up = || async {
        status(operator, home).await?.following.filter(|it| it.has_copy && it.copied_keys.is_none())
    };
    operator.eventually("the copy of the old site", STEP_TIME_MAX, has_caught_up).await?;
    switch(operator, home).await?;
    if Keys::at(&server, written.revision) != Keys::at(standby, written.revision) {
        return Err("a write at the second site has not come back".to_owned());
    }
    Ok(())
}

async fn switch(operator: &Operator, follower: SocketAddr) -> Result<(), String> {
    order(operator, follower, FollowOrder::Switch).await?;
    await_phase(operator, follower, |phase| *phase == FollowPhase::Ready).await?;
    order(operator, follower, FollowOrder::Finish).await
}

/// Waits until the standby has all that the cluster has now, and compares the two.
async fn await_copy(operator: &Operator, standby: &Server) -> Result<(), String> {
    let (_, leader) = operator.await_leader().await?;
    let wanted = state::revision(&leader);
    let has_it = || async {
        let following = standby.follow_status()?.following?;
        (following.has_copy && following.copied_keys.is_none() && state::revision(standby) >= wanted)
            .then_some(())
    };
    operator.eventually("the copy of the standby", STEP_TIME_MAX, has_it).await?;
    let revision = state::revision(standby).min(state::revision(&leader));
    match (Keys::at(&leader, revision), Keys::at(standby, revision)) {
        (Some(real), Some(copy)) if real != copy => {
            Err(format!("the standby differs in {}", real.difference(&copy)))
        }
        _ => Ok(()),
    }
}

async fn await_phase(
    operator: &Operator,
    node: SocketAddr,
    is_meant: fn(&FollowPhase) -> bool,
) -> Result<(), String> {
    let reached = || async { status(operator, node).await?.following.filter(|it| is_meant(&it.phase)) };
    if operator.eventually("a phase", STEP_TIME_MAX, reached).await.is_err() {
        return Err(format!(
            "the standby does not reach the expected phase: {:?}",
            status(operator, node).await
        ));
    }
    Ok(())
}

async fn unfence(operator: &Operator) -> Result<(), String> {
    let (leader, _) = operator.await_leader().await?;
    order(operator, operator.machines.network.address(leader), FollowOrder::Unfence).await
}

fn is_fenced(operator: &Operator) -> bool {
    operator
        .leader()
        .and_then(|(_, leader)| leader.follow_status())
        .is_some_and(|status| status.fenced_for.is_some())
}

/// Gives an order until it succeeds.
async fn order(operator: &Operator, node: SocketAddr, order: FollowOrder) -> Result<(), String> {
    let clock = operator.machines.clock();
    let deadline = clock.now() + STEP_TIME_MAX;
    loop {
        let node = KvStandbyClient::new(operator.machines.peer.remote(node));
        match node.follow_order(order.clone()).timeout(ORDER_TIMEOUT).once().await {
            Ok(_) => return Ok(()),
            Err(error) if clock.now() >= deadline => return Err(format!("{order:?} is refused: {error}")),
            Err(_) => clock.sleep(Duration::from_millis(200)).await,
        }
    }
}

async fn status(operator: &Operator, node: SocketAddr) -> Option<FollowStatus> {
    let node = KvStandbyClient::new(operator.machines.peer.remote(node));
    node.follow_status(true).timeout(Duration::from_secs(1)).once().await.ok()
}

/// Returns the order to follow a source, with a password for the standby to keep.
fn follow(source: Vec<SocketAddr>, replace: bool) -> FollowOrder {
    let mut config = SourceConfig::new(SourceKind::Cluster, source.iter().map(ToString::to_string).collect());
    config.user = Some("root".to_owned());
    config.password = Some("secret".to_owned());
    FollowOrder::Start { source: Box::new(config), replace }
}

fn members(operator: &Operator) -> Vec<SocketAddr> {
    (0..operator.count).map(|number| operator.machines.network.address(number)).collect()
}

const STEP_TIME_MAX: Duration = Duration::from_secs(30);
const ORDER_TIMEOUT: Duration = Duration::from_secs(5);
