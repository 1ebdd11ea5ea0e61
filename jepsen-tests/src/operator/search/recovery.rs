//! Progress: from every state, the advice of the nodes leads to a serving cluster.
//!
//! Where the advice offers a choice, the operator keeps the storage with the most writes. The oracle then checks that its node
//! gives none of them up.

use std::cmp::Reverse;

use kv_client::api::MemberChange;
use kv_server_cluster::data_dir::names::{MARK_RECORD, MEMBER, UNFINISHED};
use kv_server_cluster::data_dir::{Refusal, Volume, names};
use kv_server_cluster::startup::Advice;
use raft_node::startup::Obstacle;

use super::site::Site;
use super::step::Act;
use crate::operator::layout;
use crate::operator::machines::Settings;

pub(super) async fn follow_advice(mut site: Site) -> Result<(), String> {
    site.machines
        .note("operator", "heals the network, starts the nodes, and follows their advice".to_owned());
    site.heal();
    for _ in 0..ROUNDS_MAX {
        for number in site.numbers() {
            if !site.is_on(number) && (!site.host(number).is_lost || is_serving(&site)) {
                site.machines.start(number, Settings::Usual);
            }
        }
        site.settle().await?;
        let waiting: Vec<u64> = site.numbers().filter(|it| site.host(*it).serving.is_none()).collect();
        if waiting.is_empty() {
            return Ok(());
        }

        let best = best(&site);
        for number in waiting {
            let machine = site.machines.get(number);
            if let Some(refusal) = machine.refusal {
                answer_refusal(&mut site, number, refusal).await?;
            } else if let Some(notice) = machine.notice {
                follow(&mut site, number, best, notice.advice).await?;
            } else if !site.is_on(number) && machine.volume.size(UNFINISHED).is_some() {
                restore(&mut site, number).await?;
            }
        }
    }
    Err("the advice does not lead to a serving cluster".to_owned())
}

fn is_serving(site: &Site) -> bool {
    site.numbers().any(|number| site.host(number).serving.is_some())
}

/// Returns the machine whose data the operator keeps: one that serves, or else the one that is furthest ahead.
fn best(site: &Site) -> u64 {
    let rank = |number: &u64| {
        let log_end = site.machines.get(*number).server.and_then(|it| it.node().status().last_log_index);
        let write_count = site.own_keys(*number).map(|keys| keys.len());
        let has_data = site.cluster_of(*number).is_some();
        (site.host(*number).serving.is_some(), write_count, has_data, log_end, Reverse(*number))
    };
    site.numbers().max_by_key(rank).unwrap_or(0)
}

async fn answer_refusal(site: &mut Site, number: u64, refusal: Refusal) -> Result<(), String> {
    site.machines.note("operator", format!("answers {refusal:?} at {number}"));
    match refusal {
        Refusal::NewerAside(name) | Refusal::MarkedAside(name) => site.recover(number, name).await,
        Refusal::Rival | Refusal::UndatedRestore | Refusal::MemberDeleted | Refusal::ForeignMark => {
            site.machines.get(number).volume.delete(MARK_RECORD);
            site.change_folder(Act::DeleteMember, number).await
        }
        _ => Err(format!("node {number} refuses its folder without a way out: {refusal:?}")),
    }
}

async fn follow(site: &mut Site, number: u64, best: u64, advice: Advice) -> Result<(), String> {
    site.machines.note("operator", format!("follows {advice:?} at {number}, and keeps the data of {best}"));
    let is_kept = site.cluster_of(number) == site.cluster_of(best);
    match advice {
        Advice::Add(members) | Advice::TakeBack(members) => {
            site.operator.change(&members, MemberChange::Add { address: layout::name(number) }).await;
        }
        Advice::Replace { id, members, .. } | Advice::FinishReplacing { id, members } => {
            site.operator.change(&members, MemberChange::Replace { old: id, address: None }).await;
        }
        Advice::SetAside | Advice::Salvage if number == best => recover_from(site, best).await?,
        Advice::SetAside | Advice::Salvage | Advice::Rejoin => {
            site.change_folder(Act::SetAside, number).await?
        }
        Advice::Choose(_) | Advice::MountData(_) | Advice::StartRestorers(_) if !is_kept => {
            site.change_folder(Act::SetAside, number).await?;
        }
        _ if number != best => {}
        Advice::RegainQuorum(_) | Advice::StartRestorers(_) => {
            // The flag acts only once, unless there was a start without it.
            site.machines.start(number, Settings::Usual);
            site.settle().await?;
            site.host_mut(number).past.seen = None;
            site.machines.start(number, Settings::Forced);
        }
        Advice::Reclaim(folder) if folder == MEMBER => site.change_folder(Act::SetAside, number).await?,
        Advice::Reclaim(folder) => site.recover(number, folder).await?,
        Advice::StartFounders(absent) if absent.iter().any(|it| it.obstacle == Obstacle::AwaitsRestore) => {
            restore(site, number).await?;
        }
        Advice::StartFounders(absent) => {
            for lost in absent.iter().filter(|it| matches!(it.obstacle, Obstacle::KnowsCluster(_))) {
                let machine = site.numbers().find(|it| layout::name(*it) == lost.address);
                site.change_folder(Act::SetAside, machine.ok_or("the advice names no machine")?).await?;
            }
        }
        _ => {}
    }
    Ok(())
}

async fn restore(site: &mut Site, number: u64) -> Result<(), String> {
    site.change_folder(Act::SetAside, number).await?;
    site.change_folder(Act::Restore, number).await
}

async fn recover_from(site: &mut Site, best: u64) -> Result<(), String> {
    for number in site.numbers() {
        site.change_folder(Act::SetAside, number).await?;
    }
    let found = site.machines.get(best).volume.list("").unwrap_or_default();
    let last = found.iter().filter_map(|name| names::aside_number(name)).max().unwrap_or(1);
    site.recover(best, names::aside(last)).await
}

const ROUNDS_MAX: usize = 12;
