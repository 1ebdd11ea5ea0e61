//! Scrubber: reads all data again, so that damage shows while the other members still have their copies.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::lifecycle::Lifecycle;
use crate::mvcc::StoredRows;
use crate::plant;
use crate::requests::defragment;
use crate::state::any_machine::AnyEngine;
use crate::state::damage::Suspect;
use crate::storage::log::record::{decode_meta, encode_meta};
use crate::storage::log::stored::StoredLog;

const INTERVAL_DEFAULT: Duration = Duration::from_secs(24 * 60 * 60);
/// Time after a start, or after a failed pass, in which no pass begins, unless the interval is shorter.
const DELAY: Duration = Duration::from_secs(60);
/// Time between two checks that the files still exist, and whether a pass is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// After each step, the scrubber rests this many times as long. So it takes at most 1 % of one core's time, and of the disk's.
const REST_FACTOR: u32 = 100;
/// Bounds of a rest. The first one pays for the change of threads, and a step that reaches the second has only waited.
const REST_MIN: Duration = Duration::from_millis(10);
const REST_MAX: Duration = Duration::from_secs(10);
/// Record in the store with the last complete [`Pass`].
const RECORD: &str = "scrubbed";

/// Wall clocks in milliseconds.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Pass {
    begun_ms: u64,
    ended_ms: u64,
}

/// Checks that the node's files exist, until it stops. It would go on writing to deleted ones.
pub(super) async fn watch_files(lifecycle: Arc<Lifecycle>) {
    while lifecycle.pause(CHECK_INTERVAL).await && !plant::DELETION_UNNOTICED.is_planted() {
        let store = Arc::clone(&lifecycle.disk.store);
        let checked = lifecycle.repairer.run(move |_, _| store.check_files()).await;
        if let Err(error) = checked.and(lifecycle.scrub_identity().await) {
            // Other failures of the disk show at its next sync.
            lifecycle.engine.damage().report(&error);
        }
    }
}

/// Makes a pass in each interval, until the node stops.
pub(super) async fn keep_scrubbing(lifecycle: Arc<Lifecycle>) {
    let runtime = &lifecycle.runtime;
    // Without the record, the next pass only comes earlier.
    let mut last: Option<Pass> = decode_meta(&*lifecycle.disk.store, RECORD).unwrap_or_default();
    let mut tried_at = runtime.now();
    loop {
        *lifecycle.findings.scrubbed_ms.lock() = last.map(|pass| pass.ended_ms);
        if !lifecycle.pause(CHECK_INTERVAL).await {
            return;
        }
        let interval = lifecycle.options.scrub_interval.lock().unwrap_or(INTERVAL_DEFAULT);
        // A pass that seems to be in the future proves nothing.
        let age =
            last.and_then(|pass| runtime.wall_ms().checked_sub(pass.begun_ms)).map(Duration::from_millis);
        if age.is_some_and(|age| age < interval) || runtime.now() - tried_at < DELAY.min(interval) {
            continue;
        }

        tried_at = runtime.now();
        match make_pass(&lifecycle).await {
            Ok(pass) => last = Some(pass),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return,
            Err(error) => {
                tracing::warn!(%error, "the scrubber could not read all data");
                lifecycle.engine.damage().report(&error);
            }
        }
    }
}

/// Reads everything once. The error is `Interrupted` if the node stops.
async fn make_pass(lifecycle: &Lifecycle) -> io::Result<Pass> {
    let begun_ms = lifecycle.runtime.wall_ms();
    scrub_files(lifecycle).await?;
    step(lifecycle, |_, log| log.check_records()).await?;

    // A busy node writes faster than this reads, so later entries and versions are left to the next pass.
    let last_index = lifecycle.log.bounds().last.map_or(0, |last| last.index);
    let revision = lifecycle.engine.applied().revision;
    let mut next = Some(0);
    while let Some(from) = next.filter(|from| *from <= last_index) {
        let scanned = step(lifecycle, move |_, log| log.scan(from)).await?;
        repair(&lifecycle.engine, scanned.suspects).await?;
        next = scanned.next;
    }
    let mut next = (!plant::COLD_DATA_UNREAD.is_planted()).then(Bytes::new);
    while let Some(from) = next {
        let scanned = step(lifecycle, move |rows, _| rows.scan(&from)).await?;
        repair(&lifecycle.engine, scanned.suspects).await?;
        next = scanned.next.map(|key| StoredRows::skip_versions_after(revision, key));
    }

    let pass = Pass { begun_ms, ended_ms: lifecycle.runtime.wall_ms() };
    let store = Arc::clone(&lifecycle.disk.store);
    lifecycle.repairer.run(move |_, _| encode_meta(&*store, RECORD, &pass)).await?;
    lifecycle.log.sync().await?;
    Ok(pass)
}

async fn scrub_files(lifecycle: &Lifecycle) -> io::Result<()> {
    // An idle store may still hold back the save of a full file.
    lifecycle.log.sync().await?;
    for position in 0.. {
        let store = Arc::clone(&lifecycle.disk.store);
        let Some(file) = step(lifecycle, move |_, _| store.scrub_file(position)).await? else { break };
        for part in file.rewritten {
            lifecycle.engine.damage().note_repair(&part, "memory");
        }
        for part in file.awaiting_save {
            // Values may stay in the damaged file. The rest of the pass then finds them.
            defragment::save_removals(lifecycle).await?;
            lifecycle.engine.damage().note_repair(part, "memory");
        }
    }
    Ok(())
}

/// Runs `work` on another thread, and then rests.
async fn step<T: Send + 'static>(
    lifecycle: &Lifecycle,
    work: impl FnOnce(&StoredRows, &StoredLog) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let runtime = lifecycle.runtime.clone();
    let timed = move |rows: &StoredRows, log: &StoredLog| {
        let begun = runtime.now();
        work(rows, log).map(|result| (result, runtime.now() - begun))
    };
    let (result, time) = lifecycle.repairer.run(timed).await?;
    let goes_on = lifecycle.pause((time * REST_FACTOR).clamp(REST_MIN, REST_MAX)).await;
    if goes_on { Ok(result) } else { Err(io::ErrorKind::Interrupted.into()) }
}

async fn repair(engine: &AnyEngine, suspects: Vec<Suspect>) -> io::Result<()> {
    if suspects.is_empty() {
        return Ok(());
    }
    engine.damage().add(suspects);
    if engine.damage().all_repaired().await { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
}
