//! The operator: what they know, and the commands that they have.

use std::io::Cursor;
use std::time::Duration;

use kv_client::Client;
use kv_client::api::{KvSizeClient, MemberChange, ResizeRequest};
use kv_server::offline;
use kv_server::server::Server;
use kv_server_cluster::data_dir::{DataDirError, Refusal, Volume, names};
use raft_node::disk::Disk;
use raft_node::offline::{SnapshotStream, ancestry, describe_restore};
use raft_node::startup::Source;
use raft_node::status::Role;
use rpc_core::random::SeededRandom;

use super::layout::{self, MACHINES, founder};
use super::ledger::{Ledger, Wanted};
use super::machines::{Machines, Settings};
use super::network::world_node;
use super::volume::{Mishap, SimVolume, Trap};
use crate::plan::FaultKind;
use crate::runner::Effects;
use crate::workload::Recorder;

/// Key that is written right after the installation, and that every later state has.
pub(super) const FIRST_KEY: &str = "first";

pub(super) struct Operator {
    pub(super) machines: Machines,
    pub(super) ledger: Ledger,
    pub(super) recorder: Recorder,
    pub(super) random: SeededRandom,
    /// The machines below this number should be the voters.
    pub(super) count: u64,
    /// Earlier copies of folders, with their machines.
    pub(super) images: Vec<(u64, SimVolume)>,
    /// Machines whose own writes the operator gives up, because such copies were put back in the present act.
    pub(super) forked: Vec<u64>,
    /// Member whose folder is to be recovered once a node advises that, because a majority is lost.
    pub(super) survivor: Option<u64>,
    /// etcd has served in the present act, and the operator wants its data.
    pub(super) prefers_etcd: bool,
    pub(super) effects: Effects,
}

impl Operator {
    pub(super) fn new(machines: Machines, recorder: Recorder, random: SeededRandom) -> Self {
        Self {
            count: machines.layout.founder_count(),
            machines,
            ledger: Ledger::default(),
            recorder,
            random,
            images: Vec::new(),
            forked: Vec::new(),
            survivor: None,
            prefers_etcd: false,
            effects: Effects::default(),
        }
    }

    /// Records an act or a fault.
    pub(super) fn does(&mut self, kind: FaultKind, what: String) {
        *self.effects.entry(kind).or_default() += 1;
        self.machines.note("operator", what);
    }

    /// Returns the members in a random order.
    pub(super) fn shuffled(&mut self) -> Vec<u64> {
        let mut numbers: Vec<u64> = (0..self.count).collect();
        self.random.shuffle(&mut numbers);
        numbers
    }

    /// Waits for up to `max_ms`, and often hardly at all, which makes races.
    pub(super) async fn dawdle(&mut self, max_ms: u64) {
        let max_ms = if self.random.below(3) == 0 { 20 } else { max_ms };
        self.machines.clock().sleep(Duration::from_millis(self.random.below(max_ms))).await;
    }

    /// Returns a leader with a quorum, and its machine.
    pub(super) fn leader(&self) -> Option<(u64, Server)> {
        self.machines.servers().into_iter().find(|(_, server)| {
            let status = server.node().status();
            status.role == Role::Leader && status.is_ready()
        })
    }

    /// Returns the leader of the healthy cluster. It waits for an election that is under way.
    pub(super) async fn await_leader(&self) -> Result<(u64, Server), String> {
        self.eventually("a leader", Duration::from_secs(10), || async { self.leader() }).await
    }

    /// Waits until `find` has a result.
    pub(super) async fn eventually<T, F: Future<Output = Option<T>>>(
        &self,
        what: &str,
        time_max: Duration,
        find: impl Fn() -> F,
    ) -> Result<T, String> {
        let clock = self.machines.clock();
        let deadline = clock.now() + time_max;
        while clock.now() < deadline {
            if let Some(found) = find().await {
                return Ok(found);
            }
            clock.sleep(time_max / 100).await;
        }
        Err(format!("the operator has waited {time_max:?} for {what}"))
    }

    /// Sends a change to the members with these names. A node that still needs it says so again.
    pub(super) async fn change(&self, members: &[String], change: MemberChange) {
        self.change_within(COMMAND_TIMEOUT, members, change).await;
    }

    /// As [`Self::change`], with a timeout of its own.
    pub(super) async fn change_within(&self, timeout: Duration, members: &[String], change: MemberChange) {
        let named = (0..MACHINES).filter(|number| members.contains(&layout::name(*number)));
        let endpoints = named.map(|number| self.machines.network.address(number).into());
        let builder = Client::builder(self.machines.clock(), self.machines.peer.clone()).endpoints(endpoints);
        let answer = builder.timeout(timeout).build().member_change(change.clone()).await;
        self.machines.note("operator", format!("{change:?}: {answer:?}"));
    }

    /// Orders the size that the cluster should have. Returns whether that is done.
    pub(super) async fn resize(&self) -> bool {
        let Some((number, _)) = self.leader() else { return false };
        let leader = KvSizeClient::new(self.machines.peer.remote(self.machines.network.address(number)));
        let answer = leader.resize(ResizeRequest { size: self.count }).timeout(COMMAND_TIMEOUT).await;
        self.machines.note("operator", format!("resize to {}: {answer:?}", self.count));
        answer.is_ok()
    }

    /// Saves a snapshot of the healthy cluster.
    pub(super) async fn snapshot(&self) -> Result<Vec<u8>, String> {
        let (number, server) = self.leader().ok_or("a healthy cluster has lost its leader")?;
        let deadline = self.machines.world.runtime(world_node(number)).now() + COMMAND_TIMEOUT;
        let backup = server.node().backup(deadline).await.map_err(|error| format!("no snapshot: {error}"))?;
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < backup.offer.size {
            let part = server.node().read_backup(&backup.offer.name, bytes.len() as u64, 1 << 16);
            bytes.extend_from_slice(&part.map_err(|error| format!("no snapshot: {error}"))?);
        }
        Ok(bytes)
    }

    /// Does what `kv-server restore` does on a machine, with all members in its list.
    pub(super) async fn restore(&self, number: u64, snapshot: &[u8]) -> Result<Source, String> {
        let disk = self.new_folder(number);
        let stream = SnapshotStream::new("snapshot".to_owned(), Cursor::new(snapshot.to_vec()));
        let restored = async {
            offline::restore_stream(&self.machines.clock(), stream, &disk, &founder(number)).await?;
            describe_restore(&disk, layout::members(self.count), |_| ()).await
        };
        restored.await.map_err(|error| format!("not restored: {error}"))?;
        source_of(&disk)
    }

    /// Pastes the manual's commands for a lost quorum at a machine, which name `set-aside-1`, and corrects them as they say.
    pub(super) async fn recover(&mut self, number: u64) -> Result<Source, String> {
        let clock = self.machines.clock();
        self.set_aside(number).await?;
        let volume = self.machines.get(number).volume;
        let name = volume.newer_than(&names::aside(1)).await.unwrap_or_else(|| names::aside(1));

        let recover = async |volume: SimVolume| {
            volume.folder().announce_restore()?;
            let disk = volume.folder().begin_restore()?;
            offline::recover(&clock, &volume.open(&name)?, &disk, &founder(number)).await?;
            volume.folder().finish_restore()?;
            Ok(disk)
        };
        let disk =
            self.command(number, recover).await.map_err(|error| format!("not recovered: {error:?}"))?;
        let source = source_of(&disk)?;
        if source.cluster.map(Wanted::Cluster) != Some(self.ledger.wanted()) {
            return Err(format!("node {number} was recovered from {name}, which is not its newest data"));
        }
        Ok(source)
    }

    /// Stops a machine, and runs `kv-server set-aside` there twice.
    pub(super) async fn set_aside(&mut self, number: u64) -> Result<(), String> {
        self.machines.note("operator", format!("sets the folder of {number} aside"));
        self.machines.put_folder(number, self.machines.get(number).volume);
        for _ in 0..2 {
            match self.command(number, async |volume| volume.folder().set_aside()).await {
                Ok(_) | Err(DataDirError::Refused(Refusal::NoData)) => {}
                Err(error) => return Err(format!("not set aside: {error:?}")),
            }
        }
        Ok(())
    }

    /// Runs a command at a stopped machine, and again if a mishap has interrupted it.
    pub(super) async fn command<T, F: Future<Output = Result<T, DataDirError>>>(
        &mut self,
        number: u64,
        run: impl Fn(SimVolume) -> F,
    ) -> Result<T, DataDirError> {
        let volume = self.machines.get(number).volume;
        volume.set_trap(self.draw_trap());
        let result = run(volume.clone()).await;
        let trap = volume.trap();
        volume.set_trap(Trap::Off);
        let (Trap::Sprung(mishap), Err(_)) = (trap, &result) else { return result };
        self.machines.note("fault", format!("{mishap:?} in a command at {number}"));
        volume.crash();
        run(volume).await
    }

    /// Returns a mishap at one of the next changes of a folder, or none.
    pub(super) fn draw_trap(&mut self) -> Trap {
        let change_count = self.random.below(CHANGE_COUNT_MAX);
        match self.random.below(3) {
            0 => Trap::Set(Mishap::PowerCut, change_count),
            1 => Trap::Set(Mishap::DiskFull, change_count),
            _ => Trap::Off,
        }
    }

    pub(super) fn start_with_trap(&mut self, number: u64, settings: Settings) {
        let trap = self.draw_trap();
        self.machines.note("operator", format!("starts {number} as {settings:?}"));
        self.machines.set_trap(number, trap);
        self.machines.start(number, settings);
    }

    pub(super) async fn start_all_with_traps(&mut self) {
        for number in self.shuffled() {
            self.start_with_trap(number, Settings::Usual);
            self.dawdle(3_000).await;
        }
    }

    pub(super) fn new_folder(&self, number: u64) -> Disk {
        self.machines.wipe(number);
        let disk = self.machines.get(number).volume.own_storage().expect("a new folder has no trap");
        disk.open(&self.machines.clock())
    }
}

pub(super) fn source_of(disk: &Disk) -> Result<Source, String> {
    ancestry(&*disk.files)
        .and_then(|it| it.source)
        .ok_or_else(|| "a restored folder names no source".to_owned())
}

/// Number of changes in the longest sequence: a takeover beside former data, whose node then gives way to another member.
const CHANGE_COUNT_MAX: u64 = 20;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
