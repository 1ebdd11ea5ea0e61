//! The operator swaps etcd for this store, and goes back.

use std::time::Duration;

use kv_server_cluster::data_dir::names::FENCE;
use kv_server_cluster::data_dir::{Volume, WayBack};
use kv_server_cluster::startup::Advice;

use super::copies::stop_all;
use super::layout::SPARE;
use super::ledger::Write;
use super::machines::Settings;
use super::repair;
use super::staff::{FIRST_KEY, Operator};
use super::volume::etcd::EtcdFiles;
use crate::plan::FaultKind;

/// Takes over from three members of etcd, which have stopped at different entries.
pub(super) async fn install(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    operator.does(FaultKind::Members, format!("swaps etcd in {:?}", machines.layout));
    operator.count = 3;
    run_etcd(operator);
    operator.images = (0..3).map(|number| (number, machines.get(number).volume.copy())).collect();

    match operator.random.below(4) {
        0 => swap_without_a_member(operator).await?,
        1 => swap_without_a_volume(operator).await,
        _ => {
            want_newest_of(operator, &[0, 1, 2]);
            operator.start_all_with_traps().await;
        }
    }
    repair::until_healthy(operator).await?;
    if operator.random.below(4) == 0 {
        put_images_of_etcd_back(operator).await?;
    }

    // The other acts expect images of this store.
    machines.stop(0);
    operator.images = vec![(0, machines.get(0).volume.copy())];
    machines.start(0, Settings::Usual);
    repair::until_healthy(operator).await
}

/// An upgrade puts etcd back by mistake. Then the operator goes back on purpose if that is possible, and swaps again.
pub(super) async fn go_back(operator: &mut Operator) -> Result<(), String> {
    operator.does(FaultKind::Members, "starts etcd again".to_owned());
    stop_all(operator);
    let volumes: Vec<_> = (0..operator.count).map(|number| operator.machines.get(number).volume).collect();
    if let Some(number) = volumes.iter().position(|volume| volume.size(FENCE).is_none()) {
        return Err(format!("etcd starts on {number}, without the writes of this store"));
    }

    if volumes.iter().all(|volume| matches!(volume.folder().way_back(), Ok(WayBack::SinceSwap(_)))) {
        operator.machines.note("operator", "hands the folders back".to_owned());
        for number in 0..operator.count {
            operator
                .command(number, async |volume| volume.folder().hand_back())
                .await
                .map_err(|error| format!("{error:?}"))?;
        }
        let own_writes = operator.ledger.writes();
        run_etcd(operator);

        operator.prefers_etcd = operator.random.below(2) == 0;
        if operator.prefers_etcd {
            want_newest_of(operator, &Vec::from_iter(0..operator.count));
        } else {
            operator.ledger.give_up(|_| true);
            for write in own_writes {
                operator.ledger.add(write);
            }
        }
    }
    operator.start_all_with_traps().await;
    Ok(())
}

/// Leaves the files of an etcd that has committed its first entries. Only their writes are owed from now on.
fn run_etcd(operator: &mut Operator) {
    let committed = 10;
    let key = |index: u64| format!("w/etcd.{index}");
    operator.ledger.give_up(|_| true);
    for revision in 1..=committed {
        operator.ledger.add(Write {
            key: key(revision),
            revision,
            machine: SPARE,
            folder: u64::MAX,
            is_owed: true,
        });
    }

    // etcd continues the revisions in its files.
    let files = (0..operator.count).filter_map(|number| operator.machines.get(number).volume.etcd());
    let first_revision = files.map(|files| files.revision).max().unwrap_or(0);
    for (position, number) in (0..).zip(operator.shuffled()) {
        let distance = operator.random.below(3);
        let is_in_majority = position <= operator.count / 2;
        let count = if is_in_majority { committed + distance } else { committed - distance };
        let keys = (1..=count).map(key).chain([FIRST_KEY.to_owned()]).collect();
        let files = EtcdFiles {
            voter_count: operator.count,
            revision: first_revision + count,
            keys,
            is_restored: false,
            is_defragmented: false,
        };
        operator.machines.get(number).volume.put_etcd(&files);
    }
}

/// Expects the longest log of a majority, which has every committed entry.
fn want_newest_of(operator: &Operator, majority: &[u64]) {
    let logs = majority.iter().filter_map(|number| operator.machines.get(*number).volume.etcd());
    let newest = logs.max_by_key(|files| files.revision).expect("etcd has run on these machines");
    operator.ledger.restore(newest.source());
}

async fn swap_without_a_member(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let members = operator.shuffled();
    let gone = members[0];
    let left = &members[1..];
    operator.does(FaultKind::Members, format!("has lost member {gone} of etcd"));
    want_newest_of(operator, left);
    machines.wipe(gone);
    for number in left {
        machines.start(*number, Settings::Usual);
    }

    let asks = |number: &u64| {
        machines.get(*number).notice.is_some_and(|it| matches!(it.advice, Advice::StartHeirs(_)))
    };
    let asking = || async { left.iter().copied().find(asks) };
    let forced = operator.eventually("advice about the lost member", PATIENCE, asking).await?;
    machines.start(forced, Settings::Forced);
    operator.eventually("the forced member", PATIENCE, || async { operator.leader() }).await?;
    machines.start(gone, Settings::Joining);
    Ok(())
}

async fn swap_without_a_volume(operator: &mut Operator) {
    operator.does(FaultKind::Members, "forgets to mount the volume of 0".to_owned());
    want_newest_of(operator, &[1, 2]);
    operator.machines.wipe(0);
    if operator.machines.layout.founder_count() == 1 {
        // Until another member starts, this looks like a new installation.
        operator.ledger.excuse_others();
    }
    operator.start_all_with_traps().await;
}

/// Two machines return to their images from before the swap. The third has all later writes, and the advice must say so.
async fn put_images_of_etcd_back(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let members = operator.shuffled();
    operator.does(FaultKind::Members, format!("puts images of etcd back on {:?}", &members[1..]));
    operator.survivor = Some(members[0]);
    for number in &members[1..] {
        machines.put_folder(*number, operator.images[*number as usize].1.copy());
    }
    operator.dawdle(8_000).await;
    for number in &members[1..] {
        machines.start(*number, Settings::Usual);
    }
    // The operator takes a while to look, and no node may serve the old state meanwhile.
    machines.clock().sleep(Duration::from_secs(5)).await;
    repair::until_healthy(operator).await
}

const PATIENCE: Duration = Duration::from_secs(20);
