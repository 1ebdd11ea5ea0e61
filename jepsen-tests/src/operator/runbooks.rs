//! Procedures that were written for etcd, on a cluster that runs in its place. Like a playbook, the operator runs each one twice.

use std::time::Duration;

use kv_client::Outcome;
use kv_client::api::MemberChange;
use kv_server_cluster::data_dir::Volume;
use kv_server_cluster::data_dir::names::{MARK, MARK_RECORD, MEMBER, TAKEOVER_RECORD};

use super::acts::{self, start_each};
use super::copies::stop_all;
use super::machines::Settings;
use super::staff::Operator;
use super::state::{self, Keys};
use super::volume::Trap;
use super::volume::etcd::EtcdFiles;
use super::{clients, layout, repair, swaps};
use crate::plan::FaultKind;

/// Runs one procedure twice.
pub(super) async fn any(operator: &mut Operator) -> Result<(), String> {
    let choice = operator.random.below(11);
    let snapshot = save_snapshot(operator).await?;
    run(operator, choice, &snapshot).await?;
    repair::until_healthy(operator).await?;
    for number in 0..operator.count {
        operator.machines.get(number).volume.defragment_etcd();
    }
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
        8 => put_member_back(operator, snapshot).await?,
        9 => fail_to_restore(operator).await?,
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
    if operator.random.below(2) == 0 {
        restart_beside_former_members(operator, number, others).await?;
    }
    for other in others {
        machines.wipe(*other);
        machines.start(*other, Settings::Joining);
    }
    repair::until_healthy(operator).await?;

    machines.note("operator", "leaves the flag in the unit".to_owned());
    boot_first(operator, number, Settings::Forced, others).await;
    Ok(())
}

/// The lost members return one by one, meet the forced one, and keep starting while that restarts.
async fn restart_beside_former_members(
    operator: &Operator,
    number: u64,
    others: &[u64],
) -> Result<(), String> {
    let machines = &operator.machines;
    machines.note("operator", "the lost members return".to_owned());
    for other in others {
        machines.start(*other, Settings::Usual);
        operator.eventually("its refusal", PATIENCE, || async { machines.get(*other).notice }).await?;
    }
    machines.stop(number);
    machines.clock().sleep(Duration::from_secs(8)).await;
    machines.start(number, Settings::Forced);
    Ok(())
}

/// Restores a snapshot, and then puts the former `member/` back on one member, which must refuse it.
async fn put_member_back(operator: &mut Operator, snapshot: &EtcdFiles) -> Result<(), String> {
    let machines = operator.machines.clone();
    let number = operator.shuffled()[0];
    stop_all(operator);
    let saved = machines.get(number).volume.copy();
    restore(operator, snapshot).await;
    // A full disk may have kept the node from marking it.
    if saved.size(MARK).is_none() {
        return Ok(());
    }
    repair::until_healthy(operator).await?;

    operator.does(FaultKind::Members, format!("puts the former member/ back on {number}"));
    machines.stop(number);
    machines.get(number).volume.put_member_of(&saved);
    machines.start(number, Settings::Usual);
    operator.eventually("its refusal", PATIENCE, || async { machines.get(number).refusal }).await.map(drop)
}

/// Pastes the recipe for a restore with a wrong file name everywhere, and corrects that after the nodes have started.
async fn fail_to_restore(operator: &mut Operator) -> Result<(), String> {
    let snapshot = operator.snapshot().await?;
    operator.does(FaultKind::Members, "restores a file that does not exist".to_owned());
    let members = operator.shuffled();
    for number in &members {
        operator.set_aside(*number).await?;
        let announced = operator.command(*number, async |volume| volume.folder().announce_restore()).await;
        announced.map_err(|error| format!("{error:?}"))?;
    }
    start_each(operator, &members, 500).await;
    operator.machines.clock().sleep(Duration::from_secs(5)).await;

    for number in &members {
        operator.ledger.restore(operator.restore(*number, &snapshot).await?);
    }
    start_each(operator, &members, 500).await;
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
