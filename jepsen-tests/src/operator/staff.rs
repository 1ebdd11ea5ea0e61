//! The operator: what they know, and the commands that they have.

use std::io::Cursor;
use std::time::Duration;

use kv_client::Client;
use kv_client::api::{KvSizeClient, MemberChange, ResizeRequest};
use kv_server::offline;
use kv_server::server::Server;
use raft_node::disk::Disk;
use raft_node::disk::sim::SimDisk;
use raft_node::life::Source;
use raft_node::offline::{Founder, SnapshotStream, ancestry, describe_restore};
use raft_node::status::Role;
use rpc_core::random::SeededRandom;

use super::layout::{self, MACHINES};
use super::ledger::Ledger;
use super::machines::{Machines, empty_disk};
use super::network::world_node;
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
    pub(super) images: Vec<(u64, SimDisk)>,
    /// Machines whose own writes the operator gives up, because such copies were put back in the present act.
    pub(super) forked: Vec<u64>,
    /// Member whose folder is to be recovered once a node advises that, because a majority is lost.
    pub(super) survivor: Option<u64>,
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

    /// Does what `kv-server recover` does with the folder of a machine.
    pub(super) async fn recover(&self, number: u64) -> Result<Source, String> {
        let clock = self.machines.clock();
        let old = self.machines.get(number).disk;
        let disk = self.new_folder(number);
        let recovered = offline::recover(&clock, &old.open(&clock), &disk, &founder(number)).await;
        recovered.map_err(|error| format!("not recovered: {error}"))?;
        source_of(&disk)
    }

    pub(super) fn new_folder(&self, number: u64) -> Disk {
        let disk = empty_disk(&self.machines.world);
        self.machines.put_folder(number, disk.clone());
        disk.open(&self.machines.clock())
    }
}

pub(super) fn founder(number: u64) -> Founder {
    Founder { id: number, address: layout::name(number) }
}

pub(super) fn source_of(disk: &Disk) -> Result<Source, String> {
    ancestry(&*disk.files)
        .and_then(|it| it.source)
        .ok_or_else(|| "a restored folder names no source".to_owned())
}

const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
