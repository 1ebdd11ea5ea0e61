//! Machines with a folder and a process each. A process runs [`StartupConfig`] as the program does, under a supervisor.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_backup::Keep;
use kv_client::Client;
use kv_server::server::{BackupOptions, Server, ServerConfig};
use kv_server_cluster::data_dir::{DataDirError, Force, Orders, Refusal, Standing, Step, Volume};
use kv_server_cluster::startup::{End, Notice, StartupConfig, Surroundings};
use parking_lot::{Mutex, MutexGuard};
use raft_node::startup::{Source, StartupSettings};
use raft_node::{NodeConfig, Profile, offline};
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::names::Resolver;
use rpc_core::peer::Peer;
use rpc_core::runtime::{BoxFuture, Runtime};
use rpc_core::security::Security;
use rpc_core::sim::{OBSERVER, World};

use super::layout::{self, Layout, MACHINES, SPARE};
use super::network::{self, Network, world_node};
use super::target::{self, Bucket};
use super::volume::{Mishap, SimVolume, Trap};
use crate::workload::Recorder;

/// Settings with which a machine starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Settings {
    /// Those of the layout.
    Usual,
    /// Those with `--force-new-cluster`.
    Forced,
    /// Those of a member that is added again: all members, and `--initial-cluster-state existing`.
    Joining,
    /// Neither members nor an address, as after an installer has dropped the flags of the first start.
    Bare,
    /// Those of another machine, perhaps with this one's own address.
    Cloned { of: u64, has_own_address: bool },
}

/// Cluster to which a folder belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lineage {
    pub(super) cluster: u128,
    pub(super) source: Option<Source>,
}

impl Lineage {
    pub(super) fn of(server: &Server) -> Option<Self> {
        let node = server.node();
        Some(Self { cluster: node.status().cluster?, source: node.ancestry().and_then(|it| it.source) })
    }
}

/// One machine at one moment.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) volume: SimVolume,
    /// Number of folders before the present one.
    pub(super) folder: u64,
    /// Folders that the node has set aside without the operator.
    pub(super) abandoned: Vec<u64>,
    /// Changes with each start and stop.
    pub(super) process: u64,
    /// `None` while the operator wants the machine to be off.
    pub(super) settings: Option<Settings>,
    pub(super) server: Option<Server>,
    pub(super) notice: Option<Notice>,
    /// Set if the last start has refused the folder.
    pub(super) refusal: Option<Refusal>,
    last_lineage: Option<Lineage>,
    failure: Option<String>,
}

impl Machine {
    /// Returns the cluster of the folder, as `inspect` would show it.
    pub(super) fn lineage(&self) -> Option<Lineage> {
        self.server.as_ref().map_or(self.last_lineage, Lineage::of)
    }
}

/// All machines. Clones are handles to the same ones.
#[derive(Clone)]
pub(super) struct Machines {
    pub(super) world: World,
    pub(super) layout: Layout,
    pub(super) network: Network,
    pub(super) bucket: Bucket,
    /// Socket of the clients and the operator.
    pub(super) peer: Peer,
    recorder: Recorder,
    all: Arc<Mutex<Vec<Machine>>>,
}

impl Machines {
    pub(super) fn new(world: &World, layout: Layout, recorder: Recorder) -> Self {
        let machine = |_| Machine {
            volume: SimVolume::new(world),
            folder: 0,
            abandoned: Vec::new(),
            process: 0,
            settings: None,
            server: None,
            notice: None,
            last_lineage: None,
            refusal: None,
            failure: None,
        };
        let socket = world.bind(OBSERVER, network::host(250));
        Self {
            world: world.clone(),
            layout,
            network: Network::new(world),
            bucket: Bucket::default(),
            peer: Peer::builder(world.observer()).start_insecure(socket).expect("a client has no methods"),
            recorder,
            all: Arc::new(Mutex::new((0..MACHINES).map(machine).collect())),
        }
    }

    pub(super) fn clock(&self) -> Runtime {
        self.world.observer()
    }

    pub(super) fn get(&self, number: u64) -> Machine {
        self.lock()[number as usize].clone()
    }

    /// Returns the nodes that run, with the numbers of their machines.
    pub(super) fn servers(&self) -> Vec<(u64, Server)> {
        (0..).zip(self.lock().iter()).filter_map(|(number, it)| Some((number, it.server.clone()?))).collect()
    }

    /// Returns the reasons why nodes have ended, other than refusals.
    pub(super) fn failures(&self) -> Vec<String> {
        self.lock().iter().filter_map(|machine| machine.failure.clone()).collect()
    }

    /// Returns and forgets that reason for one machine.
    pub(super) fn take_failure(&self, number: u64) -> Option<String> {
        self.lock()[number as usize].failure.take()
    }

    /// Returns a client that uses only the node of one machine.
    pub(super) fn client(&self, number: u64) -> Client {
        let builder = Client::builder(self.clock(), self.peer.clone()).follow_leader(false);
        builder.endpoints([self.network.address(number).into()]).timeout(Duration::from_secs(1)).build()
    }

    /// Returns a client that uses the first `count` machines.
    pub(super) fn cluster_client(&self, count: u64) -> Client {
        let endpoints = (0..count).map(|number| self.network.address(number).into());
        Client::builder(self.clock(), self.peer.clone())
            .endpoints(endpoints)
            .timeout(Duration::from_secs(10))
            .build()
    }

    /// Adds a line to the story of the run.
    pub(super) fn note(&self, who: &str, what: String) {
        self.clock().trace(|| format!("{who}: {what}"));
        self.recorder.end_event(self.recorder.begin_event(who.to_owned(), what));
    }

    /// Cuts the power of a machine, and leaves it off.
    pub(super) fn stop(&self, number: u64) {
        let before = self.get(number);
        self.change(number, |machine| {
            machine.last_lineage = before.lineage();
            machine.process += 1;
            machine.settings = None;
            machine.server = None;
            machine.notice = None;
            machine.refusal = None;
        });
        self.world.crash(world_node(number));
        before.volume.crash();
    }

    /// Stops a machine, and gives it another folder.
    pub(super) fn put_folder(&self, number: u64, volume: SimVolume) {
        self.stop(number);
        self.change(number, |machine| {
            machine.volume = volume;
            machine.folder += 1;
            machine.last_lineage = None;
        });
    }

    pub(super) fn wipe(&self, number: u64) {
        self.put_folder(number, SimVolume::new(&self.world));
    }

    /// Sets a trap in the folder of a machine. Soon after it has sprung, the power or the space is back.
    pub(super) fn set_trap(&self, number: u64, trap: Trap) {
        let machines = self.clone();
        let volume = self.get(number).volume;
        volume.set_trap(trap);
        self.clock().spawn("trap", async move {
            while matches!(volume.trap(), Trap::Set(..)) {
                machines.clock().sleep(TRAP_INTERVAL).await;
            }
            let Trap::Sprung(mishap) = volume.trap() else { return };
            machines.note(
                "fault",
                format!("{mishap:?} at {number}, with {:?}", volume.list("").unwrap_or_default()),
            );
            if mishap == Mishap::DiskFull {
                machines.clock().sleep(FULL_TIME).await;
            }
            volume.set_trap(Trap::Off);
            if let Some(settings) = machines.get(number).settings {
                machines.start(number, settings);
            }
        });
    }

    /// Starts a machine, after a power cut if it runs.
    pub(super) fn start(&self, number: u64, settings: Settings) {
        self.launch(number, settings, if settings == Settings::Forced { Force::Asked } else { Force::Off });
    }

    fn launch(&self, number: u64, settings: Settings, force: Force) {
        self.stop(number);
        self.change(number, |machine| machine.settings = Some(settings));
        let runtime = self.world.start(world_node(number));
        let machines = self.clone();
        let process = self.get(number).process;
        runtime.clone().spawn("process", async move {
            let end = machines.run(runtime, number, settings, force).await;
            let is_trapped = matches!(machines.get(number).volume.trap(), Trap::Sprung(_));
            machines
                .clock()
                .spawn("supervisor", machines.clone().supervise(number, process, end, is_trapped));
        });
    }

    /// Drops the nodes, which refer to these machines.
    pub(super) fn release(&self) {
        for number in 0..MACHINES {
            self.stop(number);
        }
    }

    async fn run(
        &self,
        runtime: Runtime,
        number: u64,
        settings: Settings,
        force: Force,
    ) -> Result<End, DataDirError> {
        let mut node = self.node(number, settings);
        let standing = self.prepare(&runtime, number, &mut node, force).await?;
        let startup = self.startup(runtime.clone(), number, settings, node, standing);

        let socket = self.world.bind(world_node(number), self.network.address(number));
        let disk = self.get(number).volume.own_storage()?.open(&runtime);
        let server = startup.start(disk, Box::new(socket)).await?;
        if let Some(backups) = server.backups() {
            runtime.spawn("backups", Arc::clone(backups).run());
        }
        self.change(number, |machine| machine.server = Some(server.clone()));
        Ok(startup.attend(&server).await)
    }

    /// Takes the step that the folder needs. During a takeover, etcd's members replace those of `node`.
    async fn prepare(
        &self,
        runtime: &Runtime,
        number: u64,
        node: &mut NodeConfig,
        force: Force,
    ) -> Result<Standing, DataDirError> {
        let volume = self.get(number).volume;
        let folder = volume.folder();
        let tell = |sentence: &str| self.note("node", format!("{number}: {sentence}"));
        let orders = Orders { is_etcd: self.layout.is_etcd, is_joining: node.joining, rebuild: false, force };
        let plan = folder.plan(orders, &tell)?;

        if plan.step != Step::Open {
            let own = volume.files("").and_then(|files| offline::glance(&*files).ok()?);
            let has_given_way = own.is_some_and(|own| own.departure.is_some());
            self.change(number, |machine| {
                if has_given_way {
                    machine.abandoned.push(machine.folder);
                }
                machine.folder += 1;
                machine.last_lineage = None;
            });
        }

        let mut membership = plan.inherited_membership().cloned();
        if plan.step == Step::TakeOver {
            let etcd = volume.etcd().expect("the decision has seen these files");
            let import = etcd.import(number);
            membership = Some(import.record.membership.clone());
            folder.take_over(import, |disk| etcd.fill(runtime, number, disk), &tell).await?;
        }
        if let Some(membership) = membership.filter(|_| node.id == number) {
            node.members = layout::members(membership.other_urls.len() as u64 + 1);
            node.joining = true;
        }
        folder.prepare(runtime, plan, &layout::founder(number), &tell).await
    }

    /// Ends a process, and starts the next one unless the operator has stepped in.
    async fn supervise(self, number: u64, process: u64, end: Result<End, DataDirError>, is_trapped: bool) {
        let machine = self.get(number);
        let Some(settings) = machine.settings.filter(|_| machine.process == process) else { return };
        self.stop(number);
        self.change(number, |machine| machine.settings = Some(settings));
        let fail = |reason| {
            self.change(number, |machine| machine.failure = Some(format!("node {number}: {reason}")))
        };
        match end {
            Ok(End::Restart) => {}
            Ok(End::Recover) => return self.launch(number, settings, Force::Confirmed),
            Ok(End::Refused(notice) | End::Lost(notice)) => {
                self.advise(number, Some(&notice));
                self.clock().sleep(RESTART_PAUSE).await;
            }
            Ok(End::Failed(_)) | Err(_) if is_trapped => self.clock().sleep(RESTART_PAUSE).await,
            Err(DataDirError::Refused(refusal)) => {
                self.note("node", format!("{number} refuses its folder: {refusal:?}"));
                self.change(number, |machine| machine.refusal = Some(refusal));
                self.clock().sleep(RESTART_PAUSE).await;
            }
            Ok(End::Damaged(reason) | End::Failed(reason)) => return fail(reason),
            Err(error) => return fail(format!("{error:?}")),
        }
        if self.get(number).process == process + 1 {
            self.start(number, settings);
        }
    }

    fn node(&self, number: u64, settings: Settings) -> NodeConfig {
        let mut node = self.layout.node(number);
        match settings {
            Settings::Usual | Settings::Forced => {}
            Settings::Joining => {
                node.members = layout::members(SPARE);
                node.joining = true;
            }
            Settings::Bare => {
                node.members = vec![(number, "127.0.0.1:7301".to_owned())];
                node.joining = false;
            }
            Settings::Cloned { of, has_own_address } => {
                node = self.layout.node(of);
                if has_own_address {
                    node.members[of as usize].1 = layout::name(number);
                }
            }
        }
        node
    }

    fn startup(
        &self,
        runtime: Runtime,
        number: u64,
        settings: Settings,
        node: NodeConfig,
        standing: Standing,
    ) -> StartupConfig {
        let name = format!("kv-{}", node.id);
        let is_address_guessed = settings == Settings::Bare;
        let urls = if is_address_guessed { Vec::new() } else { vec![layout::peer_url(node.id)] };
        let backups = self.layout.backups.map(|schedule| BackupOptions {
            target: self.bucket.of_machine(runtime.clone(), number),
            keys: target::keys(),
            schedule,
            keep: Keep::default(),
        });
        StartupConfig {
            runtime,
            surroundings: Arc::new(Console { machines: self.clone(), number }),
            server: ServerConfig {
                profile: Some(Profile::new(name.clone(), urls, Vec::new())),
                startup: StartupSettings { name, is_address_guessed, ..StartupSettings::default() },
                size: self.layout.size(node.id),
                backups,
                ..ServerConfig::new(node, Security::insecure())
            },
            data_dir: self.get(number).volume.folder(),
            evidence: None,
            standing,
            replace_lost: self.layout.replace_lost,
            rebuild: false,
            is_etcd: self.layout.is_etcd,
            allows_etcd_rollback: false,
        }
    }

    fn advise(&self, number: u64, notice: Option<&Notice>) {
        if let Some(notice) = notice {
            self.note("node", format!("{number}: {}", notice.cause));
        }
        self.change(number, |machine| machine.notice = notice.cloned());
    }

    fn change(&self, number: u64, change: impl FnOnce(&mut Machine)) {
        change(&mut self.lock()[number as usize]);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Machine>> {
        self.all.lock()
    }
}

/// Surroundings of the node on one machine.
struct Console {
    machines: Machines,
    number: u64,
}

impl Surroundings for Console {
    fn socket(&self) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(self.machines.network.any_socket(self.number))
    }

    fn names(&self) -> Arc<dyn Resolver> {
        Arc::new(self.machines.network.clone())
    }

    fn answers_tcp(&self, _address: SocketAddr) -> BoxFuture<bool> {
        Box::pin(std::future::ready(self.machines.network.passes_tcp()))
    }

    fn tell(&self, sentence: &str) {
        self.machines.note("node", format!("{}: {sentence}", self.number));
    }

    fn advise(&self, notice: Option<&Notice>) {
        self.machines.advise(self.number, notice);
    }
}

const TRAP_INTERVAL: Duration = Duration::from_millis(20);
/// Time for which a disk stays full. Another start falls into it.
const FULL_TIME: Duration = Duration::from_secs(3);
/// Time after which the supervisor starts a node that has refused.
const RESTART_PAUSE: Duration = Duration::from_secs(2);
