//! The journaled store against a model. Each seed is one folder and many processes, which end at any kind of
//! step by a kill, a power cut, an error or a full disk. Between the steps of a sync or a save, the test
//! reads and writes as other threads would.

mod bad_blocks;
mod bound;
mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use rpc_core::sim::sweep;

use self::model::Model;
use super::medium::Step;
use super::*;
use crate::real::system::seams::Scheduler;

/// Number of processes of each seed, and the maximum number of actions of each.
const PROCESSES: u32 = 14;
const ACTIONS_MAX: u64 = 300;

/// Part of the store's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Opening,
    Syncing,
    Saving,
}

type Point = (Phase, Step);

/// Points at which faults are aimed. Only the cleaner reads files during a save.
const POINTS: [Point; 23] = [
    (Phase::Opening, Step::Read),
    (Phase::Opening, Step::Write),
    (Phase::Opening, Step::SyncFile),
    (Phase::Opening, Step::SyncFolder),
    (Phase::Syncing, Step::Create),
    (Phase::Syncing, Step::WriteFirst),
    (Phase::Syncing, Step::Write),
    (Phase::Syncing, Step::Resize),
    (Phase::Syncing, Step::SyncFile),
    (Phase::Syncing, Step::Rename),
    (Phase::Syncing, Step::SyncFolder),
    (Phase::Saving, Step::Create),
    (Phase::Saving, Step::Read),
    (Phase::Saving, Step::WriteFirst),
    (Phase::Saving, Step::Write),
    (Phase::Saving, Step::SyncFile),
    (Phase::Saving, Step::Rename),
    (Phase::Saving, Step::Remove),
    (Phase::Saving, Step::SyncFolder),
    (Phase::Saving, Step::SetRow),
    (Phase::Saving, Step::SetPack),
    (Phase::Saving, Step::RemoveTree),
    (Phase::Saving, Step::SyncDb),
];

/// Events of all seeds.
#[derive(Debug, Default, PartialEq, Eq)]
struct Coverage {
    steps: BTreeMap<Point, u64>,
    faults: BTreeSet<Point>,
    full_disks: u64,
    lost_writes: usize,
}

/// Fault of the current process.
struct Plan {
    point: Point,
    /// Number of times that the point is passed first.
    skipped: u64,
    fault: Fault,
}

/// State that the test shares with the trigger of the medium.
struct Bench {
    random: SeededRandom,
    model: Model,
    /// `None` while the store is being opened.
    opened: Option<Opened>,
    /// `None` once the fault has occurred.
    plan: Option<Plan>,
    coverage: Coverage,
}

impl Bench {
    /// Is called before each step of a sync, a save or the opening.
    fn before(&mut self, step: Step) -> Option<Fault> {
        let phase = match &self.opened {
            None => Phase::Opening,
            Some(opened) if opened.scheduler.is_in_job() => Phase::Saving,
            Some(_) => Phase::Syncing,
        };
        let point = (phase, step);
        *self.coverage.steps.entry(point).or_default() += 1;
        if let Some(opened) = &self.opened {
            let done = match self.random.below(16) {
                0 => self.model.write(&*opened.store),
                1 => self.model.read(&*opened.store),
                _ => Ok(()),
            };
            if let Err(error) = done {
                assert_planned(&error);
            }
        }
        let plan = self.plan.as_mut().filter(|plan| plan.point == point)?;
        if plan.skipped > 0 {
            plan.skipped -= 1;
            return None;
        }
        self.coverage.faults.insert(point);
        self.plan.take().map(|plan| plan.fault)
    }
}

fn assert_planned(error: &io::Error) {
    assert!(
        error.kind() == io::ErrorKind::StorageFull || error.to_string().contains("planned fault"),
        "{error}"
    );
}

/// One folder and its model.
struct Run {
    random: SeededRandom,
    disk: JournaledDisk,
    bench: Arc<Mutex<Bench>>,
}

impl Run {
    fn new(seed: u64, coverage: Coverage) -> Self {
        let mut random = SeededRandom::new(seed);
        let disk = JournaledDisk::new(random.fork());
        let model = Model::new(random.fork());
        let bench =
            Arc::new(Mutex::new(Bench { random: random.fork(), model, opened: None, plan: None, coverage }));
        let shared = Arc::downgrade(&bench);
        // The bench is locked during the test's own reads, which have no faults.
        let trigger = move |step| shared.upgrade()?.try_lock()?.before(step);
        disk.medium.lock().trigger = Some(Arc::new(trigger));
        Self { random, disk, bench }
    }

    fn plan_fault(&mut self) {
        let point = *self.random.pick(&POINTS).unwrap();
        let is_frequent = matches!(point.1, Step::Write | Step::SyncFile | Step::SetRow | Step::SetPack);
        let skipped = match point.0 {
            Phase::Opening => self.random.below(3),
            _ => self.random.below(if is_frequent { 40 } else { 4 }),
        };
        let errors = [io::ErrorKind::Other, io::ErrorKind::StorageFull].map(Fault::Error);
        let fault = *self.random.pick(&[Fault::Stop, Fault::Stop, errors[0], errors[1]]).unwrap();
        self.bench.lock().plan = Some(Plan { point, skipped, fault });
    }

    /// Opens the store and checks all of it. Returns `None` if the planned fault prevented that.
    fn open(&mut self) -> Option<Opened> {
        let had_plan = self.bench.lock().plan.is_some();
        let opened = self.disk.open();
        let mut bench = self.bench.lock();
        match opened.and_then(|opened| Ok((opened.read_all()?, opened))) {
            Ok((found, opened)) => {
                bench.coverage.lost_writes += bench.model.recover(&found);
                Some(bench.opened.insert(opened).clone())
            }
            Err(error) => {
                assert!(had_plan && bench.plan.is_none(), "the store does not open: {error}");
                None
            }
        }
    }

    /// Runs a process until its fault or its last action, and then kills it or cuts the power.
    fn run_process(&mut self) {
        self.plan_fault();
        if let Some(opened) = self.open() {
            let is_small = self.random.below(4) == 0;
            if is_small {
                let mut medium = self.disk.medium.lock();
                medium.capacity = Some(medium.used() + self.random.below(2 * self.disk.file_size));
            }
            let count = self.random.below(ACTIONS_MAX);
            if let Err(error) = (0..count).try_for_each(|_| self.act(&opened)) {
                assert_planned(&error);
                self.bench.lock().coverage.full_disks += u64::from(error.to_string().contains("no space"));
            }
            self.disk.end_process();
            self.bench.lock().opened = None;
        }
        self.disk.end_process();
        let mut medium = self.disk.medium.lock();
        medium.capacity = None;
        if self.random.below(3) > 0 {
            medium.lose_power();
        }
    }

    fn act(&mut self, opened: &Opened) -> io::Result<()> {
        let store = &*opened.store;
        match self.random.below(100) {
            0..55 => self.bench.lock().model.write(store)?,
            55..60 => self.bench.lock().model.read(store)?,
            60..85 => {
                let count = self.bench.lock().model.unsynced_count();
                opened.sync()?;
                self.bench.lock().model.synced(count);
            }
            85..88 => store.finish_sync()?,
            88..95 => opened.scheduler.run_job(),
            95..98 => opened.scheduler.set_time(opened.scheduler.now() + Duration::from_millis(800)),
            98 => store.save_removals(),
            _ => store.reclaim(),
        }
        Ok(())
    }
}

fn run_seed(seed: u64, coverage: Coverage) -> Coverage {
    let mut run = Run::new(seed, coverage);
    let ran = panic::catch_unwind(AssertUnwindSafe(|| {
        for _ in 0..PROCESSES {
            run.run_process();
        }
        run.bench.lock().plan = None;
        run.open();
    }));
    run.disk.end_process();
    assert!(ran.is_ok(), "seed {seed} has failed");
    std::mem::take(&mut run.bench.lock().coverage)
}

#[test]
fn after_any_fault_the_store_is_a_prefix_of_its_writes_with_all_synced_ones() {
    let count = sweep::pick(4, 200);
    let first: u64 = std::env::var("STORE_SEED").map_or(0, |seed| seed.parse().unwrap());
    let coverage =
        (first..first + count).fold(Coverage::default(), |coverage, seed| run_seed(seed, coverage));

    let steps = |phase, step| coverage.steps.get(&(phase, step)).copied().unwrap_or(0);
    let begun_files = steps(Phase::Syncing, Step::WriteFirst);
    let events = [
        ("rotations", begun_files),
        ("reused files", begun_files.saturating_sub(steps(Phase::Syncing, Step::Rename))),
        ("saves", steps(Phase::Saving, Step::SyncDb)),
        ("written packs", steps(Phase::Saving, Step::SetPack)),
        ("files of values", steps(Phase::Saving, Step::Rename)),
        ("reads of the cleaner", steps(Phase::Saving, Step::Read)),
        ("removed files", steps(Phase::Saving, Step::Remove)),
        ("lost writes", coverage.lost_writes as u64),
    ];
    for (name, happened) in events {
        assert!(happened >= 5 * count, "only {happened} {name} in {count} seeds");
    }
    assert!(coverage.full_disks > 0);
    let missed: Vec<_> = POINTS.iter().filter(|point| !coverage.faults.contains(*point)).collect();
    assert!(missed.len() <= sweep::pick(POINTS.len() / 2, 0), "no fault occurred at {missed:?}");
}

/// These seeds have found a folder that did not open after a crash during the removal of a tree.
#[test]
fn seeds_that_failed_once_pass() {
    for seed in [1_181, 1_436] {
        run_seed(seed, Coverage::default());
    }
}

#[test]
fn a_seed_always_takes_the_same_steps() {
    assert_eq!(run_seed(1, Coverage::default()), run_seed(1, Coverage::default()));
}
