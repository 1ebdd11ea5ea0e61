//! Machines with a folder and a process each. A process runs [`Life`] as the program does, under a supervisor.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kv_backup::Keep;
use kv_client::Client;
use kv_server::life::folder::{self, MemberFolder, Step};
use kv_server::life::{End, Life, Notice, Surroundings};
use kv_server::server::{Server, ServerConfig};
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::life::{Home, LifeSettings, Source};
use raft_node::{Profile, offline};
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::names::Resolver;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use rpc_core::sim::{OBSERVER, World};

use super::layout::{self, Layout, MACHINES};
use super::network::{self, Network, world_node};
use super::target::{self, Bucket};
use crate::workload::Recorder;

/// Settings with which a machine starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Settings {
    /// Those of the layout.
    Usual,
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
    pub(super) disk: SimDisk,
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
    last_lineage: Option<Lineage>,
    home: Option<Home>,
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
            disk: empty_disk(world),
            folder: 0,
            abandoned: Vec::new(),
            process: 0,
            settings: None,
            server: None,
            notice: None,
            last_lineage: None,
            home: None,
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
        });
        self.world.crash(world_node(number));
        before.disk.crash();
    }

    /// Stops a machine, and gives it another folder.
    pub(super) fn put_folder(&self, number: u64, disk: SimDisk) {
        self.stop(number);
        self.change(number, |machine| {
            machine.disk = disk;
            machine.folder += 1;
            machine.last_lineage = None;
            machine.home = None;
        });
    }

    pub(super) fn wipe(&self, number: u64) {
        self.put_folder(number, empty_disk(&self.world));
    }

    /// Does what `kv-server set-aside` does.
    pub(super) fn set_aside(&self, number: u64) {
        self.stop(number);
        let home = offline::home(&*self.get(number).disk.open(&self.clock()).files);
        self.wipe(number);
        self.change(number, |machine| machine.home = home);
    }

    /// Starts a machine, after a power cut if it runs.
    pub(super) fn start(&self, number: u64, settings: Settings) {
        self.stop(number);
        let departure = offline::departure(&*self.get(number).disk.open(&self.clock()).files);
        if let Step::SetAside(cause) = folder::decide(MemberFolder::Unchanged, departure, false) {
            self.note("node", format!("{number} sets its folder aside: {cause}"));
            self.change(number, |machine| machine.abandoned.push(machine.folder));
            self.set_aside(number);
        }
        self.change(number, |machine| machine.settings = Some(settings));
        let runtime = self.world.start(world_node(number));
        runtime.spawn("process", self.clone().run(runtime.clone(), number, settings));
    }

    /// Drops the nodes, which refer to these machines.
    pub(super) fn release(&self) {
        for number in 0..MACHINES {
            self.stop(number);
        }
    }

    async fn run(self, runtime: Runtime, number: u64, settings: Settings) {
        let life = self.life(runtime.clone(), number, settings);
        let machine = self.get(number);
        let socket = self.world.bind(world_node(number), self.network.address(number));
        let end = match life.start(machine.disk.open(&runtime), Box::new(socket)).await {
            Ok(server) => {
                if let Some(schedule) = self.layout.backups {
                    let target = self.bucket.of_machine(runtime.clone(), number);
                    runtime.spawn(
                        "backups",
                        server.back_up(target, target::keys(), schedule, Keep::default()).run(),
                    );
                }
                let urls = Some(layout::peer_url(life.server.node.id)).filter(|_| settings != Settings::Bare);
                server.node().publish(Profile::new(
                    life.settings.name.clone(),
                    urls.into_iter().collect(),
                    Vec::new(),
                ));
                self.change(number, |machine| machine.server = Some(server.clone()));
                life.attend(&server).await
            }
            Err(error) => End::Failed(error.to_string()),
        };
        self.clock().spawn("supervisor", self.clone().supervise(number, machine.process, end));
    }

    /// Ends a process, and starts the next one unless the operator has stepped in.
    async fn supervise(self, number: u64, process: u64, end: End) {
        let machine = self.get(number);
        let Some(settings) = machine.settings.filter(|_| machine.process == process) else { return };
        self.stop(number);
        self.change(number, |machine| machine.settings = Some(settings));
        match end {
            End::Restart | End::Wipe | End::Recover => {}
            End::Refused(notice) | End::Lost(notice) => {
                self.advise(number, Some(&notice));
                self.clock().sleep(RESTART_PAUSE).await;
            }
            End::Damaged(reason) | End::Failed(reason) => {
                return self
                    .change(number, |machine| machine.failure = Some(format!("node {number}: {reason}")));
            }
        }
        if self.get(number).process == process + 1 {
            self.start(number, settings);
        }
    }

    fn life(&self, runtime: Runtime, number: u64, settings: Settings) -> Life {
        let mut node = self.layout.node(number);
        match settings {
            Settings::Usual => {}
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
        Life {
            runtime,
            surroundings: Arc::new(Console { machines: self.clone(), number }),
            settings: LifeSettings {
                name: format!("kv-{}", node.id),
                is_address_guessed: settings == Settings::Bare,
                home: self.get(number).home,
                ..LifeSettings::default()
            },
            size: self.layout.size(node.id),
            server: ServerConfig::new(node, Security::insecure()),
            level_max: None,
            replace_lost: self.layout.replace_lost,
            rebuild: false,
            ends_if_lost: false,
            is_cleared: false,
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
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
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

    fn tell(&self, sentence: &str) {
        self.machines.note("node", format!("{}: {sentence}", self.number));
    }

    fn advise(&self, notice: Option<&Notice>) {
        self.machines.advise(self.number, notice);
    }
}

pub(super) fn empty_disk(world: &World) -> SimDisk {
    // Syncs take long enough for messages and power cuts to fall into them.
    SimDisk::new(
        world.fork_random(),
        SimDiskOptions { sync_time_max: Duration::from_millis(8), ..SimDiskOptions::default() },
    )
}

/// Time after which the supervisor starts a node that has refused.
const RESTART_PAUSE: Duration = Duration::from_secs(2);
