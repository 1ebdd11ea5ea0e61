//! Runs power cuts one after the other. Each worker starts with the disk that the previous cut left.

#![expect(
    clippy::disallowed_methods,
    reason = "drives real processes and devices: their time is the real one, and threads read their pipes"
)]

use std::fmt;
use std::fs;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rpc_core::random::SeededRandom;

use super::disk::{Image, Survival, VolatileDisk};
use super::fuse::{DiskFolder, SharedDisk, lock};
use super::witness::Witness;
use crate::mounts;

/// Size of the disk in bytes. sled requires 64 MiB of free space beside its files.
const DISK_SIZE: u64 = 384 << 20;
/// Number of cuts per disk. Then a new disk is formatted, so that cuts also happen while a folder is new.
const CUTS_PER_DISK: u64 = 12;
/// Time limit for a worker to open its storage.
const OPENING_MAX: Duration = Duration::from_secs(60);
/// Maximum time that a worker writes before the cut, in microseconds.
const LOAD_US_MAX: u64 = 900_000;
/// Maximum time from the start of a worker to a cut during the opening, in microseconds.
const OPENING_US_MAX: u64 = 250_000;

/// Settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of cuts.
    pub cuts: u64,
    /// Seed of the moments, of the data that survives, and of the load. The results also depend on the speed
    /// of the machine.
    pub seed: u64,
    /// Command that starts the worker. Folder, seed and life are appended.
    pub worker: Vec<String>,
    /// Bug that the worker inserts into the storage.
    pub plant: Option<String>,
}

impl Options {
    /// Returns the command for a worker in `folder`, with pipes for its output and its errors.
    pub(super) fn worker_command(&self, folder: &Path) -> Result<Command, RigError> {
        let Some((program, arguments)) = self.worker.split_first() else {
            return Err(RigError("no command for the worker".to_owned()));
        };
        let mut command = Command::new(program);
        command.args(arguments).arg("--folder").arg(folder);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(plant) = &self.plant {
            command.env(rpc_core::plant::VARIABLE, plant);
        }
        Ok(command)
    }
}

/// Result of a run.
#[derive(Clone, Debug, Default)]
pub struct CutResults {
    /// Number of cuts.
    pub cuts: u64,
    /// Number of cuts while the storage was being opened.
    pub cuts_opening: u64,
    /// Number of acknowledged operations that had to survive.
    pub acknowledged: u64,
    /// Number of flushes that the disks received.
    pub flushes: u64,
    /// First cut after which a check failed, with the reason.
    pub violation: Option<(u64, String)>,
}

/// Failure of the test setup. It says nothing about the storage.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RigError(pub(super) String);

/// Returns a function that adds `what` to an error of the operating system.
pub(super) fn broken(what: impl fmt::Display) -> impl FnOnce(io::Error) -> RigError {
    move |error| RigError(format!("{what}: {error}"))
}

/// Returns the requirement that this machine does not meet; `None` if it meets all.
pub fn missing() -> Option<String> {
    let is_missing = fs::File::open("/dev/fuse").is_err();
    mounts::missing().or_else(|| is_missing.then(|| "/dev/fuse cannot be opened".to_owned()))
}

/// Cuts the power until the number of cuts is reached or a check fails. Calls `tell` for each cut.
///
/// # Errors
/// Fails if the test setup itself fails.
pub fn run(options: &Options, mut tell: impl FnMut(&str)) -> Result<CutResults, RigError> {
    let mut rig = Rig::new()?;
    let mut random = SeededRandom::new(options.seed);
    let formatted = rig.format()?;
    let mut outcome = CutResults::default();
    let (mut image, mut witness) = (formatted.clone(), Witness::default());
    let mut how = String::new();
    for boot in 1.. {
        let is_last = outcome.cuts == options.cuts;
        let cut = if is_last { PowerCut::Load(0) } else { PowerCut::draw(&mut random) };
        let lived = rig.live(image, witness, options, (random.next_u64(), boot), cut, &mut random)?;
        outcome.flushes += lived.flushes;
        if let Some(what) = lived.violation {
            outcome.violation = Some((outcome.cuts, format!("{what} (after {how})")));
            break;
        }
        if is_last {
            outcome.acknowledged += lived.witness.acknowledged();
            break;
        }
        outcome.cuts += 1;
        outcome.cuts_opening += u64::from(!lived.witness.has_opened());
        how = format!("a cut {}, {:?} of the cache survived", lived.when, lived.survival);
        tell(&format!("cut {}: {how}", outcome.cuts));
        (image, witness) = (lived.image, lived.witness);
        // A cut counts only after its disk was checked. This includes the last cut of a disk.
        if outcome.cuts.is_multiple_of(CUTS_PER_DISK) && outcome.cuts < options.cuts {
            let looked = (random.next_u64(), boot + 1);
            let lived = rig.live(image, witness, options, looked, PowerCut::Load(0), &mut random)?;
            if let Some(what) = lived.violation {
                outcome.violation = Some((outcome.cuts, format!("{what} (after {how})")));
                break;
            }
            outcome.acknowledged += lived.witness.acknowledged();
            (image, witness) = (formatted.clone(), Witness::default());
        }
    }
    Ok(outcome)
}

/// Moment of the power cut, in microseconds.
#[derive(Clone, Copy, Debug)]
enum PowerCut {
    /// Since the start of the worker.
    Opening(u64),
    /// Since the worker opened its storage.
    Load(u64),
}

impl PowerCut {
    fn draw(random: &mut SeededRandom) -> Self {
        if random.below(10) < 3 {
            return Self::Opening(random.below(OPENING_US_MAX));
        }
        // Short times are more likely, since much happens soon after the opening.
        let max = LOAD_US_MAX >> random.below(8);
        Self::Load(random.below(max))
    }
}

/// Result of one worker.
struct Lived {
    image: Image,
    witness: Witness,
    violation: Option<String>,
    survival: Survival,
    when: &'static str,
    flushes: u64,
}

/// Folders and devices of the test. The mounts end when this is dropped, or with the mount namespace of the
/// process.
pub(super) struct Rig {
    pub(super) disks: DiskFolder,
    pub(super) mount: PathBuf,
    _folder: tempfile::TempDir,
}

impl Rig {
    pub(super) fn new() -> Result<Self, RigError> {
        let folder = tempfile::Builder::new().prefix("power-").tempdir().map_err(broken("no folder"))?;
        let (disks, mount) = (folder.path().join("disks"), folder.path().join("mount"));
        for folder in [&disks, &mount] {
            fs::create_dir(folder).map_err(broken(folder.display()))?;
        }
        let disks = DiskFolder::mount(&disks).map_err(broken("the file system of the disks"))?;
        Ok(Self { disks, mount, _folder: folder })
    }

    /// Returns a new disk with an ext4 file system.
    pub(super) fn format(&mut self) -> Result<Image, RigError> {
        self.format_with(DISK_SIZE)
    }

    /// As [`Rig::format`], with a disk of `size` bytes.
    pub(super) fn format_with(&mut self, size: u64) -> Result<Image, RigError> {
        let (path, disk) = self.disks.add(VolatileDisk::new(Image::new(size)));
        command(
            "mkfs.ext4",
            &["-q", "-F", "-J", "size=8", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
            &path,
        )?;
        self.disks.remove(&path);
        let image = lock(&disk).cut(Survival::All, &mut SeededRandom::new(0));
        Ok(image)
    }

    /// Runs a worker on `image` until the power is cut or a check fails.
    fn live(
        &mut self,
        image: Image,
        mut witness: Witness,
        options: &Options,
        (seed, boot): (u64, u64),
        moment: PowerCut,
        random: &mut SeededRandom,
    ) -> Result<Lived, RigError> {
        let (path, disk) = self.disks.add(VolatileDisk::new(image));
        let mounted = Mounted::new(&path, &self.mount)?;
        witness.begin();
        let worker = Worker::start(options, &self.mount.join("data"), seed, boot, witness)?;
        let violation = worker.await_moment(moment)?;
        let survival = Survival::draw(random);
        let ended = worker.cut(&disk, survival, random)?;
        let flushes = lock(&disk).flush_count();
        mounted.unmount()?;
        self.disks.remove(&path);
        let when = if ended.witness.has_opened() { "under load" } else { "while opening" };
        let violation = violation.or(ended.violation);
        Ok(Lived { image: ended.image, witness: ended.witness, violation, survival, when, flushes })
    }
}

/// Disk mounted through a loop device, which is freed with the mount.
pub(super) struct Mounted {
    mount: PathBuf,
    is_mounted: bool,
}

impl Mounted {
    pub(super) fn new(disk: &Path, mount: &Path) -> Result<Self, RigError> {
        command("mount", &["-t", "ext4", "-o", "loop,noatime", &disk.display().to_string()], mount)?;
        Ok(Self { mount: mount.to_owned(), is_mounted: true })
    }

    pub(super) fn unmount(mut self) -> Result<(), RigError> {
        self.is_mounted = false;
        command("umount", &[], &self.mount)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if self.is_mounted
            && let Err(error) = command("umount", &["-l"], &self.mount)
        {
            tracing::error!(%error, "not unmounted");
        }
    }
}

fn command(program: &str, arguments: &[&str], path: &Path) -> Result<(), RigError> {
    let output = Command::new(program).args(arguments).arg(path).stdin(Stdio::null()).output();
    let output = output.map_err(broken(program))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(RigError(format!("{program} {} {}: {said}", arguments.join(" "), path.display())))
}

/// Worker process, with the thread that reads its output.
struct Worker {
    child: Child,
    heard: Arc<Heard>,
    listener: JoinHandle<()>,
}

/// Output of the worker so far.
struct Heard {
    state: Mutex<Hearing>,
    changed: Condvar,
}

struct Hearing {
    witness: Witness,
    violation: Option<String>,
    /// Set after the power cut.
    is_cut: bool,
}

struct WorkerEnd {
    image: Image,
    witness: Witness,
    violation: Option<String>,
}

impl Worker {
    fn start(
        options: &Options,
        folder: &Path,
        seed: u64,
        boot: u64,
        witness: Witness,
    ) -> Result<Self, RigError> {
        let mut command = options.worker_command(folder)?;
        command.args(["--seed", &seed.to_string(), "--life", &boot.to_string()]);
        let mut child = command.spawn().map_err(broken("the worker"))?;
        let (Some(said), Some(cried)) = (child.stdout.take(), child.stderr.take()) else {
            return Err(RigError("the worker has no pipes".to_owned()));
        };
        let state = Mutex::new(Hearing { witness, violation: None, is_cut: false });
        let heard = Arc::new(Heard { state, changed: Condvar::new() });
        let hearing = Arc::clone(&heard);
        let listener = std::thread::spawn(move || hearing.listen(said, cried));
        Ok(Self { child, heard, listener })
    }

    /// Waits for the moment of the cut. Returns early if a check fails.
    fn await_moment(&self, moment: PowerCut) -> Result<Option<String>, RigError> {
        let started = Instant::now();
        if let PowerCut::Load(_) = moment
            && !self.heard.wait(OPENING_MAX, |hearing| hearing.witness.has_opened())
        {
            return Ok(Some(format!("it was not opened within {OPENING_MAX:?}")));
        }
        let (PowerCut::Opening(us) | PowerCut::Load(us)) = moment;
        let remaining = match moment {
            PowerCut::Opening(_) => Duration::from_micros(us).saturating_sub(started.elapsed()),
            PowerCut::Load(_) => Duration::from_micros(us),
        };
        self.heard.wait(remaining, |_| false);
        Ok(None)
    }

    /// Cuts the power of the disk and kills the worker.
    fn cut(
        mut self,
        disk: &SharedDisk,
        survival: Survival,
        random: &mut SeededRandom,
    ) -> Result<WorkerEnd, RigError> {
        let image = {
            let mut hearing = lock(&self.heard.state);
            hearing.is_cut = true;
            lock(disk).cut(survival, random)
        };
        self.child.kill().and_then(|()| self.child.wait()).map_err(broken("the end of the worker"))?;
        if self.listener.join().is_err() {
            return Err(RigError("the listener panicked".to_owned()));
        }
        let mut hearing = lock(&self.heard.state);
        Ok(WorkerEnd {
            image,
            witness: std::mem::take(&mut hearing.witness),
            violation: hearing.violation.take(),
        })
    }
}

impl Heard {
    /// Reads the output of the worker until it ends. Its last words on standard error explain why it ended.
    ///
    /// Lines that are read after the cut may have been written before it. A request counts, since its data
    /// may be on the disk. A completion does not count, since it was not received in time.
    fn listen(&self, said: impl Read, mut cried: impl Read) {
        for line in BufReader::new(said).lines().map_while(Result::ok) {
            let mut hearing = lock(&self.state);
            let is_late = hearing.is_cut && line.contains("-done ");
            if hearing.violation.is_none()
                && !is_late
                && let Err(what) = hearing.witness.hear(&line)
            {
                hearing.violation = Some(what);
            }
            self.changed.notify_all();
        }
        let mut words = String::new();
        // Output that is not UTF-8 is ignored.
        let _ = cried.read_to_string(&mut words);
        let mut hearing = lock(&self.state);
        if !hearing.is_cut {
            hearing.violation.get_or_insert_with(|| format!("the worker ended: {}", words.trim()));
        }
        self.changed.notify_all();
    }

    /// Waits until `done` returns true, a check fails, or the time is up. Returns false if the time is up.
    fn wait(&self, time: Duration, done: impl Fn(&Hearing) -> bool) -> bool {
        let mut hearing = lock(&self.state);
        let waiting = |hearing: &mut Hearing| !done(hearing) && hearing.violation.is_none();
        !self.changed.wait_while_for(&mut hearing, waiting, time).timed_out()
    }
}
