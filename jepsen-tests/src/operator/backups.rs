//! Accidents with backups.

use std::time::Duration;

use kv_backup::{Reader, Until, prove};
use kv_server::offline;
use raft_node::offline::describe_restore;

use super::acts::start_each;
use super::copies::{self, Images};
use super::layout;
use super::machines::Settings;
use super::network::world_node;
use super::restores::{self, Restored, await_upload, own_history, require_real, shared};
use super::scribe::{self, TimedWrite};
use super::staff::{Operator, source_of};
use super::state::{self, Keys};
use super::target::{self, Condition};
use crate::plan::FaultKind;

/// Has one accident, with a healthy cluster.
pub(super) async fn accident(operator: &mut Operator) -> Result<(), String> {
    if operator.random.below(12) == 0 {
        scribe::write_large(operator).await;
    }
    await_upload(operator).await?;
    match operator.random.below(8) {
        0 | 1 => fail_target(operator).await,
        2 => lose_objects(operator).await,
        3 | 4 => jump_clock(operator).await,
        5 => share_with_copy(operator).await,
        6 => lose_mount(operator).await,
        _ => lose_all(operator).await,
    }
}

/// Lets the target fail while nodes crash. Afterwards, the revisions of that time can be restored.
async fn fail_target(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let condition =
        [Condition::Flaky, Condition::Hanging, Condition::Full][operator.random.below(3) as usize];
    operator.does(FaultKind::Disk, format!("the target is {condition:?}"));
    machines.bucket.set(condition);
    let mut writes = scribe::work(operator, Duration::from_secs(3)).await;
    if operator.random.below(2) == 0 {
        operator.does(FaultKind::Kill, "restarts all".to_owned());
        copies::stop_all(operator);
        copies::start_all(operator).await?;
    } else {
        let (leader, _) = operator.await_leader().await?;
        operator.does(FaultKind::Kill, format!("restarts the leader {leader}"));
        machines.start(leader, Settings::Usual);
    }
    writes.extend(scribe::work(operator, Duration::from_secs(2)).await);
    machines.bucket.set(Condition::Sound);
    await_upload(operator).await?;

    // A node that has installed a snapshot lacks the earlier changes, and a flaky target may have dropped an upload.
    let may_have_gap = machines.layout.has_short_log || condition == Condition::Flaky;
    let archive = shared(operator);
    if !may_have_gap {
        await_segments(operator, writes.last().map_or(0, |write| write.revision)).await?;
    }
    for _ in 0..2 {
        let Some(write) = operator.random.pick(&writes).copied() else { break };
        let history = own_history(operator, &archive).await?;
        match restores::restore(operator, &archive, &history, Until::Revision(write.revision)).await? {
            Ok(restored) => require_real(operator, &restored).await?,
            Err(_) if may_have_gap => {}
            Err(refusal) => {
                return Err(format!("the nodes had all changes, but the backups have a gap: {refusal}"));
            }
        }
    }
    Ok(())
}

/// Waits until a segment has a revision. A snapshot may have overtaken the segments, and made the backups current.
async fn await_segments(operator: &Operator, revision: u64) -> Result<(), String> {
    let archive = shared(operator);
    let has_segment = || async {
        let history = own_history(operator, &archive).await.ok()?;
        history.segments.iter().any(|segment| segment.end.revision >= revision).then_some(())
    };
    operator.eventually("the segments", Duration::from_secs(40), has_segment).await
}

/// Damages or removes objects that were verified. The cluster must find that out, and make the newest state restorable again.
async fn lose_objects(operator: &mut Operator) -> Result<(), String> {
    scribe::work(operator, Duration::from_secs(2)).await;
    let revision = await_upload(operator).await?;
    let is_verified = || async {
        let servers = operator.machines.servers().into_iter().filter(|(number, _)| *number < operator.count);
        let statuses: Vec<_> = servers.filter_map(|(_, server)| Some(server.backups()?.status())).collect();
        statuses.iter().all(|it| it.is_uploading || it.verified_revision >= Some(revision)).then_some(())
    };
    operator.eventually("a verification", Duration::from_secs(60), is_verified).await?;

    let archive = shared(operator);
    let history = own_history(operator, &archive).await?;
    let chain = history.chain_from(history.fulls.last().ok_or("current backups have no snapshot")?);
    let artifacts: Vec<_> = [&chain.full].into_iter().chain(&chain.segments).collect();
    for _ in 0..=operator.random.below(2) {
        let path = &artifacts[operator.random.below(artifacts.len() as u64) as usize].path;
        let is_removed = operator.random.below(3) == 0;
        operator.does(
            FaultKind::Flip,
            format!("the target {} {path}", if is_removed { "loses" } else { "damages" }),
        );
        let mut objects = operator.machines.bucket.shared.objects();
        let Some(name) = objects.keys().find(|name| name.starts_with(path)).cloned() else { continue };
        if let Some(content) = objects.remove(&name).filter(|_| !is_removed) {
            objects.insert(name, content.iter().map(|byte| byte.wrapping_add(1)).collect());
        }
    }
    if let Ok(restored) =
        restores::restore(operator, &archive, &own_history(operator, &archive).await?, Until::Latest).await?
    {
        require_real(operator, &restored).await?;
    }

    let revision = await_upload(operator).await?;
    let is_repaired = || async {
        let proof = prove(&archive, own_history(operator, &archive).await.ok()?, Until::Latest).await.ok()?;
        (proof.reached.revision >= revision).then_some(())
    };
    operator.eventually("the repair of the backups", REPAIR_TIME_MAX, is_repaired).await
}

/// Sets the leader's clock wrong for a moment, and then restores to true times around that moment.
async fn jump_clock(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let mut writes = scribe::work(operator, Duration::from_secs(2)).await;
    let (leader, _) = operator.await_leader().await?;
    let error_ms = [-86_400_000, -30_000, 30_000, 86_400_000][operator.random.below(4) as usize];
    let duration = Duration::from_millis(operator.random.between(500, 5_000));
    operator
        .does(FaultKind::ClockJump, format!("the clock of {leader} is {error_ms} ms off for {duration:?}"));
    machines.world.jump_wall_clock(world_node(leader), error_ms);
    writes.extend(scribe::work(operator, duration).await);
    machines.world.jump_wall_clock(world_node(leader), -error_ms);
    writes.extend(scribe::work(operator, Duration::from_secs(2)).await);
    await_upload(operator).await?;

    let archive = shared(operator);
    for _ in 0..4 {
        let Some(write) = operator.random.pick(&writes).copied() else { break };
        let time_ms = write.answered_ms + operator.random.below(150);
        let history = own_history(operator, &archive).await?;
        let Ok(restored) = restores::restore(operator, &archive, &history, Until::TimeMs(time_ms)).await?
        else {
            continue;
        };
        require_real(operator, &restored).await?;
        let is_wrong = |write: &&TimedWrite| match write.revision <= restored.revision {
            true => write.called_ms > time_ms,
            false => write.answered_ms < time_ms,
        };
        if let Some(write) = writes.iter().find(is_wrong) {
            return Err(format!(
                "the restore to {time_ms} has revision {}, in spite of {write:?}",
                restored.revision
            ));
        }
    }
    Ok(())
}

/// Runs a copy of the cluster, and then the original. Their uploads meet in one folder, as if both had run at once.
async fn share_with_copy(operator: &mut Operator) -> Result<(), String> {
    let folder = operator.machines.bucket.shared.clone();
    operator.does(FaultKind::Members, "starts a copy of the cluster with the same target".to_owned());
    let images = Images::take(operator);
    let before = folder.objects().clone();
    copies::start_all(operator).await?;
    let lost = copies::write_in_new_sessions(operator).await;
    let copy = work_and_remember(operator).await?;

    copies::stop_all(operator);
    let of_copy = std::mem::replace(&mut *folder.objects(), before);
    images.run(operator).await?;
    let _sessions = copies::write_in_new_sessions(operator).await;
    copies::require_unknown(operator, &lost).await?;
    let original = work_and_remember(operator).await?;
    let archive = shared(operator);
    let series = own_history(operator, &archive).await?.series;
    folder.objects().extend(of_copy);

    let cluster = operator.await_leader().await?.1.node().cluster();
    let mut all = restores::list(&archive).await?;
    all.retain(|history| Some(history.series.cluster) == cluster && history.fork.is_some());
    // Each of the two must be found under a name of its own.
    for Restored { revision, keys } in [copy, original] {
        let mut is_found = false;
        for history in &all {
            let restored = restores::restore(operator, &archive, history, Until::Revision(revision)).await?;
            is_found |= restored.is_ok_and(|restored| restored.keys == keys);
        }
        if !is_found {
            return Err(format!("no history in the target has revision {revision} of one side of the fork"));
        }
    }

    let has_left = || async { own_history(operator, &archive).await.ok().filter(|own| own.series != series) };
    operator.eventually("the move to another series", REPAIR_TIME_MAX, has_left).await.map(drop)
}

/// Writes for a moment, and waits for the upload. Returns a state that it has.
async fn work_and_remember(operator: &mut Operator) -> Result<Restored, String> {
    let duration = Duration::from_millis(operator.random.between(200, 3_000));
    scribe::work(operator, duration).await;
    let revision = await_upload(operator).await?;
    await_segments(operator, revision).await?;
    let (_, leader) = operator.await_leader().await?;
    Ok(Restored {
        revision,
        keys: Keys::at(&leader, revision).ok_or("the leader lacks an uploaded revision")?,
    })
}

/// Gives a follower a stale folder in the place of the shared one. It must say so, and that folder must not pass for the latest.
async fn lose_mount(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let (leader, _) = operator.await_leader().await?;
    let number = (leader + 1) % operator.count;
    let series = own_history(operator, &shared(operator)).await?.series;
    let complains = || async {
        machines.get(number).server?.backups()?.status().error.filter(|it| it.contains("not shared"))
    };
    // An earlier act may have left a warning.
    let is_content = || async { complains().await.is_none().then_some(()) };
    operator.eventually("the end of an earlier warning", Duration::from_secs(60), is_content).await?;

    operator.does(FaultKind::Disk, format!("{number} loses the mount of the target"));
    let local = target::archive(&machines.clock(), &machines.bucket.unmount(number), 0);
    operator.eventually("a warning of the follower", Duration::from_secs(60), complains).await?;

    let all = restores::list(&local).await?;
    let history =
        all.iter().find(|history| history.series == series).ok_or("the local folder has lost its backups")?;
    let restored = restores::restore(operator, &local, history, Until::Latest).await?;
    machines.bucket.mount_all();
    let newest = state::revision(&operator.await_leader().await?.1);
    restored.map_or(Ok(()), |restored| {
        Err(format!("revision {} passes for the latest, which is {newest}", restored.revision))
    })
}

/// Loses all machines, and restores an earlier revision for real.
async fn lose_all(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let writes = scribe::work(operator, Duration::from_secs(2)).await;
    let newest = await_upload(operator).await?;
    let revision = operator.random.pick(&writes).map_or(newest, |write| write.revision);
    await_segments(operator, revision).await?;
    let archive = shared(operator);
    let until = Until::Revision(revision);
    operator.does(FaultKind::Members, format!("loses all folders, and restores revision {revision}"));
    let history = own_history(operator, &archive).await?;
    for number in 0..operator.count {
        machines.wipe(number);
    }

    let cluster = history.series.cluster;
    let proof = prove(&archive, history, until).await.map_err(|error| format!("not restored: {error}"))?;
    let reader = Reader::new(&archive, &proof.chain, until).map_err(|error| error.to_string())?;
    let disk = operator.new_folder(0);
    let others: Vec<String> = (1..operator.count).map(layout::name).collect();
    let restored = async {
        offline::restore_backup(&machines.clock(), reader, &disk, &layout::founder(0), &others).await?;
        let describe = |source: &mut raft_node::startup::Source| {
            source.cluster = Some(cluster);
            source.revision = revision;
        };
        describe_restore(&disk, layout::members(operator.count), describe).await
    };
    restored.await.map_err(|error| format!("not restored: {error}"))?;
    operator.ledger.restore(source_of(&disk)?);
    let members = operator.shuffled();
    start_each(operator, &members, 1_000).await;
    Ok(())
}

/// Time in which the cluster reads its newest chain again, and uploads a snapshot.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(200);
