//! The way back to a healthy cluster. The operator knows which history they want, and does only what the nodes advise.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_client::api::MemberChange;
use kv_server_cluster::data_dir::Refusal;
use kv_server_cluster::data_dir::names::{MARK_RECORD, MEMBER};
use kv_server_cluster::startup::Advice;
use raft_node::startup::Obstacle;
use raft_node::status::Role;

use super::layout::{self, MACHINES, SPARE};
use super::machines::{Lineage, Machines, Settings};
use super::staff::Operator;
use super::volume::Trap;

/// Heals the network, and follows advice until the members are one healthy cluster with the wanted history.
pub(super) async fn until_healthy(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let clock = machines.clock();
    if machines.network.is_disturbed() {
        machines.note("operator", "the network is repaired".to_owned());
        machines.network.heal();
    }
    let begun = clock.now();
    let mut undivided_at = begun;
    let mut unhealthy_at = begun;
    loop {
        clock.sleep(LOOK_INTERVAL).await;
        check_addresses(&machines)?;
        if let Some(broken) = machines.failures().into_iter().chain(operator.ledger.violations()).next() {
            return Err(broken);
        }

        // The nodes must end a split without help.
        if is_split(&machines) {
            if clock.now() - undivided_at > SPLIT_TIME_MAX {
                return Err(format!(
                    "nodes that reach each other keep serving two histories: {}",
                    describe(&machines)
                ));
            }
            continue;
        }

        match healthy_cluster(operator) {
            Some(cluster) if clock.now() - unhealthy_at >= STEADY_TIME => {
                operator.ledger.settle(cluster);
                operator.forked.clear();
                operator.prefers_etcd = false;
                operator.survivor = None;
                for number in 0..MACHINES {
                    machines.get(number).volume.set_trap(Trap::Off);
                }
                return Ok(());
            }
            Some(_) => {}
            None if clock.now() - begun > REPAIR_TIME_MAX => {
                return Err(format!(
                    "the advice does not lead to a healthy cluster: {}",
                    describe(&machines)
                ));
            }
            None => {
                let number = operator.random.below(MACHINES);
                if let Some(notice) = machines.get(number).notice {
                    follow(operator, number, notice.advice).await?;
                } else if let Some(refusal) = machines.get(number).refusal {
                    choose(operator, number, refusal).await?;
                }
                unhealthy_at = clock.now();
            }
        }
        undivided_at = clock.now();
    }
}

async fn follow(operator: &mut Operator, number: u64, advice: Advice) -> Result<(), String> {
    let machines = operator.machines.clone();
    let wanted = operator.ledger.wanted();
    let is_unwanted = |number: &u64| machines.get(*number).lineage().is_some_and(|it| !wanted.has(it));
    let has_wanted_leader = operator.leader().is_some_and(|(leader, _)| !is_unwanted(&leader));
    match advice {
        Advice::Discard if number == SPARE => machines.wipe(number),
        Advice::Discard => return Err(format!("node {number} takes itself for a clone")),
        _ if number == SPARE => {}
        Advice::Add(members) | Advice::TakeBack(members) => {
            operator.change(&members, MemberChange::Add { address: layout::name(number) }).await;
        }
        // Without a quorum, the notice says to recover first.
        Advice::Replace { .. } if machines.layout.is_etcd && operator.leader().is_none() => {}
        Advice::Replace { id, members, .. } if machines.layout.is_etcd => {
            operator.change(&members, MemberChange::Remove { id }).await;
            machines.wipe(number);
            machines.start(number, Settings::Joining);
        }
        Advice::Replace { id, members, .. }
            if machines.layout.is_impatient && operator.random.below(4) > 0 =>
        {
            let timeout = Duration::from_millis(operator.random.between(5, 100));
            operator.change_within(timeout, &members, MemberChange::Replace { old: id, address: None }).await;
        }
        Advice::Replace { id, members, .. } | Advice::FinishReplacing { id, members } => {
            operator.change(&members, MemberChange::Replace { old: id, address: None }).await;
        }
        Advice::Resize(_) => _ = operator.resize().await,
        Advice::SetAside | Advice::Salvage if is_unwanted(&number) => restart_empty(operator, number).await?,
        Advice::SetAside | Advice::Salvage | Advice::Rejoin if operator.forked.contains(&number) => {
            let folder = machines.get(number).folder;
            operator.ledger.give_up(|write| write.machine == number && write.folder == folder);
            restart_empty(operator, number).await?;
        }
        Advice::Rejoin => restart_empty(operator, number).await?,
        Advice::Salvage => return Err(format!("node {number} has given up the wanted history")),
        Advice::SetAside => {
            for other in (0..operator.count).filter(is_unwanted) {
                restart_empty(operator, other).await?;
            }
        }
        Advice::StartFounders(absent) | Advice::StartRestorers(absent) | Advice::StartHeirs(absent) => {
            for member in absent.iter().filter(|it| matches!(it.obstacle, Obstacle::Data(_))) {
                restart_empty(operator, if is_unwanted(&number) { number } else { member.number }).await?;
            }
        }
        Advice::Choose(_) if is_unwanted(&number) && has_wanted_leader => {
            restart_empty(operator, number).await?
        }
        Advice::Revive(address) => revive(operator, &address).await?,
        Advice::Reconnect(_) | Advice::FreeSpace(_) => {}
        Advice::MountData(_) => restart_empty(operator, number).await?,
        Advice::RegainQuorum(_) | Advice::Reclaim(_) | Advice::AwaitNames(_) | Advice::Choose(_) => {
            if let Some(survivor) = operator.survivor.take() {
                machines.note("operator", format!("recovers the folder of {survivor}"));
                let source = operator.recover(survivor).await?;
                operator.ledger.restore(source);
                machines.start(survivor, Settings::Usual);
            }
        }
    }
    Ok(())
}

/// Forces the member at `address`, if the others are lost, and adds them again.
async fn revive(operator: &mut Operator, address: &str) -> Result<(), String> {
    let Some(survivor) = operator.survivor.take() else { return Ok(()) };
    if layout::name(survivor) != address {
        return Err(format!("the advice names {address}, but {survivor} has the newest writes"));
    }
    let machines = operator.machines.clone();
    machines.note("operator", format!("forces {survivor}"));
    let others: Vec<u64> = (0..operator.count).filter(|number| *number != survivor).collect();
    for number in &others {
        machines.wipe(*number);
    }

    // The flag acts only once, unless there was a start without it.
    let former = machines.get(survivor).lineage();
    machines.start(survivor, Settings::Usual);
    machines.clock().sleep(STEADY_TIME).await;
    machines.start(survivor, Settings::Forced);
    let new_source = || async { machines.get(survivor).lineage().filter(|it| Some(*it) != former)?.source };
    operator.ledger.restore(operator.eventually("the forced start", 2 * SPLIT_TIME_MAX, new_source).await?);
    for number in others {
        machines.start(number, Settings::Joining);
    }
    Ok(())
}

async fn restart_empty(operator: &mut Operator, number: u64) -> Result<(), String> {
    operator.set_aside(number).await?;
    operator.machines.start(number, Settings::Usual);
    Ok(())
}

/// Runs the command for the wanted side, of those that a node prints when it refuses its folder.
async fn choose(operator: &mut Operator, number: u64, refusal: Refusal) -> Result<(), String> {
    match refusal {
        Refusal::Rival | Refusal::NewerAside(_) if operator.prefers_etcd => {
            operator.set_aside(number).await?
        }
        Refusal::Rival
        | Refusal::UndatedRestore
        | Refusal::MemberDeleted
        | Refusal::ForeignMark
        | Refusal::MarkedAside(_) => {
            operator.machines.note("operator", format!("keeps the data of {number}"));
            let volume = operator.machines.get(number).volume;
            volume.delete(MEMBER);
            volume.delete(MARK_RECORD);
        }
        _ => return Err(format!("node {number} refuses its folder without a reason: {refusal:?}")),
    }
    operator.start_with_trap(number, Settings::Usual);
    Ok(())
}

/// Returns whether nodes answer reads from two clusters, or one cluster has two leaders that each have a quorum.
fn is_split(machines: &Machines) -> bool {
    let serving = machines.servers().into_iter().filter(|(_, server)| server.node().has_data());
    let statuses: Vec<_> = serving.map(|(_, server)| server.node().status()).collect();
    let clusters: BTreeSet<_> = statuses.iter().map(|status| status.cluster).collect();
    clusters.len() > 1 || statuses.iter().filter(|it| it.role == Role::Leader && it.is_ready()).count() > 1
}

/// Checks that each member is stored with the name and the URL of its own machine.
pub(super) fn check_addresses(machines: &Machines) -> Result<(), String> {
    for (number, server) in machines.servers().into_iter().filter(|(number, _)| *number != SPARE) {
        let roster = server.node().roster();
        let id = server.node().status().id;
        let Some(own) = roster.of_node(id).filter(|own| own.node == Some(id) && server.node().has_data())
        else {
            continue;
        };
        if own.address != layout::name(number) || own.peer_urls != [layout::peer_url(number)] {
            return Err(format!(
                "node {number} is stored as {} with the URLs {:?}",
                own.address, own.peer_urls
            ));
        }
    }
    Ok(())
}

/// Returns the id of the wanted cluster, if exactly the members run, and all are ready and vote in it.
fn healthy_cluster(operator: &Operator) -> Option<u128> {
    let (_, leader) = operator.leader()?;
    let lineage = Lineage::of(&leader).filter(|lineage| operator.ledger.wanted().has(*lineage))?;
    let members = leader.node().status().members;
    let is_well = |number: u64| {
        let Some(server) = operator.machines.get(number).server else { return false };
        if matches!(operator.machines.get(number).volume.trap(), Trap::Sprung(_)) {
            return false;
        }
        let own = server.node().status();
        let votes = members.iter().any(|it| it.incarnation == own.incarnation && it.voter);
        votes && own.is_ready() && server.node().has_data() && Lineage::of(&server) == Some(lineage)
    };
    let is_complete = members.len() as u64 == operator.count && (0..operator.count).all(is_well);
    (is_complete && operator.machines.get(SPARE).settings.is_none()).then_some(lineage.cluster)
}

fn describe(machines: &Machines) -> String {
    let lines = machines.servers().into_iter().map(|(number, server)| {
        let status = server.node().status();
        let members: Vec<u64> = status.members.iter().map(|member| member.id).collect();
        let cluster = status.cluster.unwrap_or_default() >> 112;
        format!(
            "{number} is {:?} {} of {members:?} in {cluster:04x}, {}",
            status.role, status.id, status.phase
        )
    });
    lines.collect::<Vec<_>>().join("; ")
}

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a cluster must be healthy. A leader notices a lost quorum only after a second.
const STEADY_TIME: Duration = Duration::from_millis(1_200);
/// Time in which nodes find each other once the network works.
const SPLIT_TIME_MAX: Duration = Duration::from_secs(10);
const REPAIR_TIME_MAX: Duration = Duration::from_secs(90);
