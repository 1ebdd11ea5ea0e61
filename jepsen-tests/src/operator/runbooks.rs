//! Procedures that were written for etcd, on a cluster that runs in its place. Like a playbook, the operator runs each one twice.

use std::time::Duration;

use kv_client::Outcome;
use kv_client::api::MemberChange;
use kv_server::folder::names::{MARK_RECORD, MEMBER, TAKEOVER_RECORD};

use super::acts::{self, start_each};
use super::copies::stop_all;
use super::etcd::EtcdFiles;
use super::machines::Settings;
use super::staff::Operator;
use super::state::{self, Keys};
use super::volume::Trap;
use super::{clients, layout, repair, swaps};
use crate::plan::FaultKind;

/// Runs one procedure twice.
pub(super) async fn any(operator: &mut Operator) -> Result<(), String> {
    let choice = operator.random.below(9);
    let snapshot = save_snapshot(operator).await?;
    run(operator, choice, &snapshot).await?;
    repair::until_healthy(operator).await?;
    clients::require_writes(operator).await?;
    run(operator, choice, &snapshot).await
}

async fn run(operator: &mut Operator, choice: u64, snapshot: &EtcdFiles) -> Result<(), String> {
    operator.dawdle(1_000).await;
    match choice {
        0 => clean_up(operator).await,
        1 => replace(operator).await?,
        2 | 3 => force(operator).await?,
        4 => restore(operator, snapshot).await,
        5 => update_beside_a_restore(operator, snapshot).await,
        6 | 7 => swaps::go_back(operator).await?,
        _ => acts::lose_majority(operator).await,
    }
    Ok(())
}

/// Returns the files that `etcdutl snapshot restore` makes of a snapshot of the healthy cluster.
pub(super) async fn save_snapshot(operator: &Operator) -> Result<EtcdFiles, String> {
    let (_, leader) = operator.await_leader().await?;
    let keys = Keys::newest(&leader)?.below("");
    Ok(EtcdFiles {
        voter_count: operator.count,
        revision: state::revision(&leader),
        keys,
        is_restored: true,
        is_defragmented: false,
    })
}

/// Deletes `member/` everywhere to free its space, and restarts all members.
async fn clean_up(operator: &mut Operator) {
    let machines = operator.machines.clone();
    operator.does(FaultKind::Members, "deletes member/ everywhere".to_owned());
    for number in 0..operator.count {
        machines.get(number).volume.delete(MEMBER);
    }
    stop_all(operator);
    operator.start_all_with_traps().await;
}

/// Removes a member, deletes its `member/`, and starts it as a new one.
async fn replace(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let number = operator.shuffled()[0];
    operator.does(FaultKind::Members, format!("replaces {number} by deleting member/"));
    machines.stop(number);

    let names: Vec<String> = (0..operator.count).map(layout::name).collect();
    let remove = || async {
        let members = operator.leader()?.1.node().status().members;
        let Some(member) = members.iter().find(|it| it.address == layout::name(number)) else {
            return Some(());
        };
        operator.change(&names, MemberChange::Remove { id: member.id }).await;
        None
    };
    operator.eventually("the removal", PATIENCE, remove).await?;

    machines.get(number).volume.delete(MEMBER);
    operator.start_with_trap(number, Settings::Joining);
    Ok(())
}

/// Starts one member with `--force-new-cluster` while the others are down. If that start fails, they turn out not to be lost.
async fn force(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let members = operator.shuffled();
    let number = members[0];
    let others = &members[1..];
    operator.does(FaultKind::Members, format!("forces {number}"));
    // The flag acts only once, unless there was a start without it.
    machines.start(number, Settings::Usual);
    repair::until_healthy(operator).await?;
    let before = machines.get(number);
    let former = before.lineage();
    stop_all(operator);

    before.volume.set_trap(operator.draw_trap());
    machines.start(number, Settings::Forced);
    let has_failed = || matches!(before.volume.trap(), Trap::Sprung(_));
    let new_source = || machines.get(number).lineage().filter(|it| Some(*it) != former)?.source;
    let outcome = || async { if has_failed() { Some(None) } else { new_source().map(Some) } };
    let source = operator.eventually("the forced start", PATIENCE, outcome).await?;

    // The new cluster has not served yet, so the operator can still call it off.
    let Some(source) = source.filter(|_| operator.random.below(4) > 0) else {
        machines.stop(number);
        before.volume.set_trap(Trap::Off);
        return go_on_without_force(operator, number, others).await;
    };
    before.volume.set_trap(Trap::Off);
    operator.ledger.restore(source);
    operator.await_leader().await?;
    for other in others {
        machines.wipe(*other);
        machines.start(*other, Settings::Joining);
    }
    repair::until_healthy(operator).await?;

    machines.note("operator", "leaves the flag in the unit".to_owned());
    boot_first(operator, number, Settings::Forced, others).await;
    Ok(())
}

async fn go_on_without_force(operator: &mut Operator, number: u64, others: &[u64]) -> Result<(), String> {
    operator.machines.note("operator", "removes the flag".to_owned());
    start_each(operator, others, 20).await;
    let outcome = operator.machines.client(others[0]).with_timeout(PATIENCE).put("later", "").await;
    if !matches!(outcome, Outcome::Committed { .. }) {
        return Err(format!("the other members take no write: {outcome:?}"));
    }
    boot_first(operator, number, Settings::Usual, others).await;
    Ok(())
}

/// Cuts the power of all members, of which one returns well before the others.
async fn boot_first(operator: &mut Operator, number: u64, settings: Settings, others: &[u64]) {
    stop_all(operator);
    operator.start_with_trap(number, settings);
    operator.machines.clock().sleep(Duration::from_secs(12)).await;
    start_each(operator, others, 500).await;
}

/// Replaces `member/` on all members with a restored one.
async fn restore(operator: &mut Operator, snapshot: &EtcdFiles) {
    operator.does(FaultKind::Members, "restores member/ everywhere".to_owned());
    put_restored(operator, snapshot);
    operator.ledger.restore(snapshot.source());
    operator.start_all_with_traps().await;
}

/// Updates nodes whose release kept no records of `member/`, and has ignored a restore there.
async fn update_beside_a_restore(operator: &mut Operator, snapshot: &EtcdFiles) {
    operator.does(FaultKind::Members, "updates beside an ignored member/".to_owned());
    put_restored(operator, snapshot);
    for number in 0..operator.count {
        let volume = operator.machines.get(number).volume;
        volume.delete(MARK_RECORD);
        volume.delete(TAKEOVER_RECORD);
    }
    operator.start_all_with_traps().await;
}

fn put_restored(operator: &Operator, snapshot: &EtcdFiles) {
    stop_all(operator);
    for number in 0..operator.count {
        let volume = operator.machines.get(number).volume;
        volume.delete(MEMBER);
        volume.put_etcd(snapshot);
    }
}

const PATIENCE: Duration = Duration::from_secs(20);
