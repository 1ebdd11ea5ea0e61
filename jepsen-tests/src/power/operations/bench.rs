//! Disk with power cuts, the program that runs on it, and clients.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use kv_client::{Client, Endpoint};
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Runtime;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};

use super::super::disk::{Image, Survival, VolatileDisk};
use super::super::fuse::{SharedDisk, lock};
use super::super::rig::{Mounted, Rig, RigError, broken};
use super::Options;
use crate::cluster::ports::free_addresses;

/// Time limit for operations without a cut. They normally take much less.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Interval at which the state of a cluster is checked.
pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// Interval at which the power of a disk is checked, and so the longest time that a program runs without
/// power.
const GLANCE: Duration = Duration::from_millis(1);

pub(super) struct Bench {
    pub(super) runtime: Runtime,
    pub(super) random: SeededRandom,
    rig: Rig,
    server: PathBuf,
    peer: Peer,
    /// Addresses of the members 1 to 3.
    pub(super) addresses: Vec<SocketAddr>,
    /// Log of the last node.
    log: NamedTempFile,
    /// Effort of the last command that ran without a cut.
    effort: Effort,
}

/// Amount of work of a command.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Effort {
    time: Duration,
    /// Number of writes and flushes of the disk.
    operations: u64,
}

/// Result of a command during which the power was cut.
pub(super) struct Cut {
    /// Contents of the disk.
    pub(super) image: Image,
    /// Output of the command, if it ended before the cut.
    pub(super) ended: Option<Output>,
    /// Description of the cut.
    pub(super) how: String,
}

impl Bench {
    pub(super) fn new(runtime: Runtime, options: &Options) -> Result<Self, RigError> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0).into()).map_err(broken("no socket"))?;
        let peer = Peer::builder(runtime.clone()).start_insecure(socket);
        let peer = peer.map_err(|error| RigError(format!("no client: {error}")))?;
        let addresses = free_addresses(&runtime, 3).map_err(|error| RigError(error.to_string()))?;
        let addresses = addresses.into_values().collect();
        let (rig, random) = (Rig::new()?, SeededRandom::new(options.seed));
        let log = NamedTempFile::new().map_err(broken("no file for the log"))?;
        Ok(Self {
            runtime,
            random,
            rig,
            server: options.server.clone(),
            peer,
            addresses,
            log,
            effort: Effort::default(),
        })
    }

    /// Returns a disk with an empty file system.
    pub(super) fn format(&mut self) -> Result<Image, RigError> {
        self.rig.format()
    }

    /// Returns the path of a file on the disk while it is mounted.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.rig.mount.join(name)
    }

    /// Returns a `kv-server` command with these arguments and an empty environment.
    pub(super) fn command<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new(&self.server);
        command.args(arguments).env_clear().env("KV_LOG", "off").kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Returns the command that runs node `id` of a cluster of `count`, with its data in `folder`.
    pub(super) fn node(&self, id: usize, count: usize, folder: &Path) -> Command {
        let mut command = self.command(["run", "--id", &id.to_string(), "--members", &self.members(count)]);
        command.arg("--data").arg(folder).stdout(Stdio::null());
        command
    }

    /// Returns the first `count` members in the format of `--members`.
    pub(super) fn members(&self, count: usize) -> String {
        let members = (1..).zip(&self.addresses).take(count);
        members.map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(",")
    }

    pub(super) fn address(&self, id: usize) -> SocketAddr {
        self.addresses[id - 1]
    }

    /// Returns a client that uses only these members.
    pub(super) fn client(&self, members: &[usize]) -> Result<Client, RigError> {
        let endpoints: Result<Vec<Endpoint>, _> =
            members.iter().map(|id| self.address(*id).to_string().parse()).collect();
        let endpoints = endpoints.map_err(|error| RigError(format!("no endpoint: {error}")))?;
        let builder = Client::builder(self.runtime.clone(), self.peer.clone()).endpoints(endpoints);
        Ok(builder.follow_leader(false).timeout(PATIENCE).build())
    }

    /// Calls `work` with the mounted disk.
    pub(super) fn with_files<T>(
        &mut self,
        image: &mut Image,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T, RigError> {
        let plugged = Plugged::new(&mut self.rig, image)?;
        let done = work(&self.rig.mount).map_err(broken("the files of the disk"));
        *image = plugged.pull(&mut self.rig)?;
        done
    }

    /// Runs `command` on a disk until it ends.
    pub(super) async fn complete(
        &mut self,
        image: &mut Image,
        mut command: Command,
    ) -> Result<Output, RigError> {
        let plugged = Plugged::new(&mut self.rig, image)?;
        let began = self.runtime.now();
        let output = self.runtime.timeout(PATIENCE, command.output()).await;
        self.effort = plugged.effort(self.runtime.now() - began);
        let output = output.map_err(|_| RigError(format!("kv-server was not done within {PATIENCE:?}")))?;
        *image = plugged.pull(&mut self.rig)?;
        output.map_err(broken("kv-server"))
    }

    /// Runs a node on a disk until `work` is done, and then stops it.
    pub(super) async fn live<T>(
        &mut self,
        image: &mut Image,
        mut node: Command,
        work: impl AsyncFnOnce(&Self) -> T,
    ) -> Result<T, RigError> {
        let plugged = Plugged::new(&mut self.rig, image)?;
        let log = File::create(self.log.path()).map_err(broken("the log"))?;
        let began = self.runtime.now();
        let mut node = node.stderr(log).spawn().map_err(broken("kv-server"))?;
        let done = work(self).await;
        self.effort = plugged.effort(self.runtime.now() - began);
        stop(&self.runtime, &mut node).await?;
        *image = plugged.pull(&mut self.rig)?;
        Ok(done)
    }

    /// Returns the effort of the last command that ran without a cut. For a node, it ends when the work with
    /// the node is done.
    pub(super) fn effort(&self) -> Effort {
        self.effort
    }

    /// Returns the log of the last node.
    pub(super) fn said(&self) -> String {
        std::fs::read_to_string(self.log.path()).unwrap_or_default().trim().to_owned()
    }

    /// Runs `command` on a disk until it ends or a random moment within its `effort` is reached. Then cuts
    /// the power.
    pub(super) async fn cut(
        &mut self,
        image: &Image,
        mut command: Command,
        effort: Effort,
    ) -> Result<Cut, RigError> {
        let moment = CutLimit::draw(effort, &mut self.random);
        let plugged = Plugged::new(&mut self.rig, image)?;
        if let Some(count) = moment.operations {
            lock(&plugged.disk).lose_power_after(count);
        }
        let mut child = command.spawn().map_err(broken("kv-server"))?;
        let waiting = async {
            tokio::select! {
                biased;
                _ = child.wait() => {}
                () = plugged.power_loss(&self.runtime) => {}
            }
        };
        // The waiting can end for more than one reason; the code below checks which.
        let _ = self.runtime.timeout(moment.time, waiting).await;
        let ended = child.try_wait().map_err(broken("kv-server"))?;
        let survival = Survival::draw(&mut self.random);
        let (had_power, image) = {
            let mut disk = lock(&plugged.disk);
            (disk.has_power(), disk.cut(survival, &mut self.random))
        };
        if ended.is_none() {
            child.kill().await.map_err(broken("the end of kv-server"))?;
        }
        let output = child.wait_with_output().await.map_err(broken("kv-server"))?;
        plugged.pull(&mut self.rig)?;
        // After the power cut the command may fail, but it must not report success.
        let ended = ended.filter(|status| had_power || status.success());
        let when = match moment.operations {
            _ if ended.is_some() => "at its end".to_owned(),
            Some(count) if !had_power => format!("after {count} operations of the disk"),
            _ => format!("after {:?}", moment.time),
        };
        let how = format!("{when}, {survival:?} of the cache survived");
        Ok(Cut { image, ended: ended.map(|_| output), how })
    }
}

/// Moment of the power cut.
struct CutLimit {
    /// Time since the start of the command.
    time: Duration,
    /// Number of disk operations after which the cut happens, if that is earlier.
    operations: Option<u64>,
}

impl CutLimit {
    /// Draws a moment. Half of them count disk operations, since a random time rarely hits a very short step.
    fn draw(effort: Effort, random: &mut SeededRandom) -> Self {
        if random.below(2) == 0 {
            // The same work may take longer this time.
            return Self { time: effort.time * 2, operations: Some(random.below(effort.operations)) };
        }
        let time = random.below(effort.time.as_micros() as u64 * 5 / 4 + 1);
        Self { time: Duration::from_micros(time), operations: None }
    }
}

/// Mounted disk.
struct Plugged {
    path: PathBuf,
    disk: SharedDisk,
    mounted: Mounted,
}

impl Plugged {
    fn new(rig: &mut Rig, image: &Image) -> Result<Self, RigError> {
        let (path, disk) = rig.disks.add(VolatileDisk::new(image.clone()));
        let mounted = Mounted::new(&path, &rig.mount)?;
        Ok(Self { path, disk, mounted })
    }

    /// Returns the work done on the disk in `time` since it was mounted.
    fn effort(&self, time: Duration) -> Effort {
        Effort { time, operations: lock(&self.disk).operation_count() }
    }

    /// Waits until the power is cut.
    async fn power_loss(&self, runtime: &Runtime) {
        while lock(&self.disk).has_power() {
            runtime.sleep(GLANCE).await;
        }
    }

    /// Unmounts the disk and returns its contents.
    fn pull(self, rig: &mut Rig) -> Result<Image, RigError> {
        self.mounted.unmount()?;
        rig.disks.remove(&self.path);
        Ok(lock(&self.disk).cut(Survival::All, &mut SeededRandom::new(0)))
    }
}

/// Asks a node to stop, and waits for its end.
async fn stop(runtime: &Runtime, node: &mut Child) -> Result<(), RigError> {
    // A process that has ended has no id.
    if let Some(id) = node.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        kill_process(id, Signal::TERM).map_err(io::Error::from).map_err(broken("SIGTERM"))?;
    }
    let ended = runtime.timeout(PATIENCE, node.wait()).await;
    let ended = ended.map_err(|_| RigError(format!("a node did not stop within {PATIENCE:?}")))?;
    ended.map(drop).map_err(broken("kv-server"))
}
