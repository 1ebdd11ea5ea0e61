//! Power cuts in saves that span several segments of sled, and after a sync of sled has failed.
//!
//! The state of [`super::load`] is too small for sled to reuse a segment during a save. [`worker`] makes it do
//! so all the time. The cuts are aimed, because other syncs soon hide a missing one.

#![expect(
    clippy::disallowed_methods,
    reason = "drives real processes and devices: their time is the real one"
)]

pub mod worker;

use std::io::{BufRead, BufReader, Lines, Read};
use std::path::Path;
use std::process::{Child, ChildStdout};
use std::time::{Duration, Instant};

use rpc_core::random::SeededRandom;

use super::disk::{FlushCut, Image, Survival, VolatileDisk};
use super::fuse::{SharedDisk, lock};
use super::rig::{CutResults, Mounted, Options, Rig, RigError, broken};

/// Size of the disk in bytes. It has room for the copy of the database that follows a failed sync. Without that
/// room, the store would not open after [`SaveFault::FailedSync`].
const DISK_SIZE: u64 = 640 << 20;
/// Size of a segment of sled in bytes.
const SEGMENT_SIZE: u64 = 8 << 20;
/// Time limit for a worker to reach its fault.
const FAULT_TIME_MAX: Duration = Duration::from_secs(120);
/// Time between two checks whether it has.
const FAULT_PAUSE: Duration = Duration::from_millis(10);

/// Fault that each worker meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveFault {
    /// The power is cut during a save.
    PowerCut,
    /// A write of sled's blocks fails, and the kernel keeps them in its cache as if they were written. Another
    /// worker continues on the same mount until the power is cut.
    FailedSync,
}

/// Cuts the power until the number of cuts is reached or a check fails. Calls `tell` for each cut.
///
/// # Errors
/// Fails if the test setup itself fails, or if a fault does not occur.
pub fn run(options: &Options, fault: SaveFault, mut tell: impl FnMut(&str)) -> Result<CutResults, RigError> {
    let mut rig = Rig::new()?;
    let mut image = rig.format_with(DISK_SIZE)?;
    let mut run = Run { options, random: SeededRandom::new(options.seed), results: CutResults::default() };
    loop {
        let (path, disk) = rig.disks.add(VolatileDisk::new(image));
        let mounted = Mounted::new(&path, &rig.mount)?;
        let folder = rig.mount.join("data");
        // The last worker only checks the last cut.
        let fault = (run.results.cuts < options.cuts).then_some(fault);
        let ended = run.work_until_cut(&folder, &disk, fault);
        run.results.flushes += lock(&disk).flush_count();
        let cached = lock(&disk).cached_size();
        image = run.cut(&disk);
        mounted.unmount()?;
        rig.disks.remove(&path);
        match ended {
            Err(Failure::Rig(error)) => return Err(error),
            Err(Failure::Violation(what)) => {
                run.results.violation = Some((run.results.cuts, what));
                return Ok(run.results);
            }
            Ok(()) if fault.is_none() => return Ok(run.results),
            Ok(()) => run.results.cuts += 1,
        }
        let CutResults { cuts, acknowledged, .. } = run.results;
        tell(&format!("cut {cuts}: after round {acknowledged}, with {} MiB in the cache", cached >> 20));
    }
}

/// State of a run. Rounds are numbered from 1, so the number of acknowledgements is the last durable round.
struct Run<'a> {
    options: &'a Options,
    random: SeededRandom,
    results: CutResults,
}

/// Reason why a run ends early.
enum Failure {
    Rig(RigError),
    Violation(String),
}

impl Run<'_> {
    /// Checks the store in `folder`, and lets workers write to it until `fault` has cut the power.
    fn work_until_cut(
        &mut self,
        folder: &Path,
        disk: &SharedDisk,
        fault: Option<SaveFault>,
    ) -> Result<(), Failure> {
        let mut worker = self.start(folder)?;
        let written = match fault {
            None => return Ok(()),
            Some(SaveFault::PowerCut) => self.random.between(8 * SEGMENT_SIZE, 24 * SEGMENT_SIZE),
            Some(SaveFault::FailedSync) => {
                lock(disk).fail_write_of(worker::FILLING);
                wait_until("no worker was stopped by a failed write", || worker.has_ended())?;
                if lock(disk).awaits_failure() {
                    return Err(worker.violation("the worker ended before a write failed"));
                }
                self.finish(worker);
                worker = self.start(folder)?;
                // Soon, before sled has written the lost blocks again.
                self.random.below(SEGMENT_SIZE)
            }
        };
        // sled reuses a segment about three segments after it has replaced the contents. If it syncs each of
        // them, the cache never holds that much.
        lock(disk).lose_power_at_flush(FlushCut { cached: 3 * SEGMENT_SIZE, written });
        wait_until("the worker wrote too little", || worker.has_ended() || !lock(disk).has_power())?;
        if lock(disk).has_power() {
            return Err(worker.violation("the worker ended"));
        }
        self.finish(worker);
        Ok(())
    }

    /// Starts a worker, and checks what it finds.
    fn start(&mut self, folder: &Path) -> Result<Worker, Failure> {
        let mut worker = Worker::start(self.options, folder).map_err(Failure::Rig)?;
        let Some(found) = worker.read(worker::FOUND) else {
            return Err(worker.violation("the store is damaged"));
        };
        let durable = self.results.acknowledged;
        // The round after the last acknowledged one may be durable too.
        if !(durable..=durable + 1).contains(&found) {
            return Err(Failure::Violation(format!("the rows are of round {found}, {durable} was durable")));
        }
        self.results.acknowledged = found;
        Ok(worker)
    }

    /// Ends a worker, and counts its acknowledgements. All are valid: no sync succeeds without power.
    fn finish(&mut self, mut worker: Worker) {
        worker.kill();
        while let Some(round) = worker.read(worker::DURABLE) {
            self.results.acknowledged = round;
        }
    }

    /// Returns what a cut leaves. Only a part of the cache survives: all or nothing would keep the order of
    /// the writes.
    fn cut(&mut self, disk: &SharedDisk) -> Image {
        let share = self.random.between(300_000, 900_000) as u32;
        lock(disk).cut(Survival::Blocks(share), &mut self.random)
    }
}

fn wait_until(otherwise: &str, mut is_done: impl FnMut() -> bool) -> Result<(), Failure> {
    let started = Instant::now();
    while !is_done() {
        if started.elapsed() > FAULT_TIME_MAX {
            return Err(Failure::Rig(RigError(format!("{otherwise} within {FAULT_TIME_MAX:?}"))));
        }
        std::thread::sleep(FAULT_PAUSE);
    }
    Ok(())
}

/// Process of a [`worker`]. Dropping it kills it.
struct Worker {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    fn start(options: &Options, folder: &Path) -> Result<Self, RigError> {
        let mut child = options.worker_command(folder)?.spawn().map_err(broken("the worker"))?;
        let output = child.stdout.take().expect("the output is piped");
        Ok(Self { child, lines: BufReader::new(output).lines() })
    }

    /// Returns the number in the next line, which begins with `prefix`, or `None` if the worker has ended.
    fn read(&mut self, prefix: &str) -> Option<u64> {
        self.lines.next()?.ok()?.strip_prefix(prefix)?.parse().ok()
    }

    fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Returns a violation with the worker's error message.
    fn violation(mut self, what: &str) -> Failure {
        self.kill();
        let mut message = String::new();
        if let Some(mut errors) = self.child.stderr.take() {
            // Output that is not UTF-8 is ignored.
            let _ = errors.read_to_string(&mut message);
        }
        Failure::Violation(format!("{what}: {}", message.trim()))
    }

    fn kill(&mut self) {
        // An error means that it has ended already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.kill();
    }
}
