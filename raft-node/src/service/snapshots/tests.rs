//! Tests of installations, with openraft as a follower whose leader is the test.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{EntryOf, SnapshotOf, VoteOf};
use openraft::{EntryPayload, Raft, Snapshot};
use rpc_core::peer::Peer;
use rpc_core::sim::World;

use super::*;
use crate::config::NodeConfig;
use crate::disk::sim::{SimDisk, SimDiskOptions};
use crate::lifecycle::{RaftHandle, raft_config};
use crate::machine::{ApplyContext, Rows, StateMachine};
use crate::mvcc::SnapshotSource;
use crate::network::Network;
use crate::network::raft_network::Clients;
use crate::resolver::Literal;
use crate::snapshot::meta_of;
use crate::state::memory::MemoryLimits;
use crate::storage::Storage;
use crate::types::{LogId, TypeConfig};

/// State machine without rows.
struct Nothing;

impl StateMachine for Nothing {
    fn apply(&self, _: &ApplyContext, _: &mut dyn Rows, _: &Bytes) -> io::Result<Bytes> {
        Ok(Bytes::new())
    }
}

/// Returns the vote of the leader of `term`.
fn leader(term: u64) -> VoteOf<TypeConfig> {
    VoteOf::<TypeConfig>::new_committed(term, 1)
}

/// Returns the id of an entry. All are from the first term.
fn log_id(index: u64) -> LogId {
    LogId { leader_id: leader(1).leader_id, index }
}

struct Follower {
    raft: RaftHandle,
    engine: AnyEngine,
}

impl Follower {
    /// Starts node `id`, whose syncs take 10 ms.
    fn start(world: &World, id: u64) -> Self {
        let runtime = world.start(id);
        let sync_time = Duration::from_millis(10);
        let options = SimDiskOptions { sync_time_min: sync_time, sync_time_max: sync_time };
        let disk = SimDisk::new(world.fork_random(), options).open(&runtime);
        let socket = world.bind(id, SocketAddr::from(([10, 0, 0, id as u8], 7301)));
        let started = runtime.clone().spawn("start", async move {
            let config = NodeConfig::new(id, Vec::new());
            let storage = Storage::open(
                &runtime,
                &disk,
                Arc::new(Nothing),
                id,
                config.engine.clone(),
                MemoryLimits::default(),
                None,
            )
            .await;
            let Storage { log, engine, .. } = storage.unwrap();
            let peer = Peer::builder(runtime.clone()).start_insecure(socket).unwrap();
            let timers = config.timers.clone();
            let network =
                Network::new(runtime, timers, peer, Arc::new(Literal), Arc::default(), log.clone(), None);
            let config = Arc::new(raft_config(&config).unwrap());
            let raft = Raft::new(id, config, Clients(Arc::new(network)), log, engine.clone()).await.unwrap();
            Self { raft, engine }
        });
        world.run(started).unwrap()
    }

    /// Sends the entries up to `last`, of which those up to `commit` are committed.
    async fn append(&self, last: u64, commit: Option<u64>) {
        let blank = |index| EntryOf::<TypeConfig>::new(log_id(index), EntryPayload::Blank);
        let request = AppendEntriesRequest {
            vote: leader(1),
            prev_log_id: None,
            entries: (0..=last).map(blank).collect(),
            leader_commit: commit.map(log_id),
        };
        assert!(self.raft.append_entries(request).await.unwrap().is_ok());
    }

    /// Returns whether openraft has accepted the snapshot that ends at `last`.
    async fn has_accepted(&self, last: u64) -> bool {
        let accepted = self.raft.with_raft_state(|state| state.snapshot_meta.last_log_id).await;
        accepted.unwrap() == Some(log_id(last))
    }

    /// Applies the entries up to `last`, and returns a snapshot of them.
    async fn snapshot(&self, last: u64) -> SnapshotOf<TypeConfig, SnapshotSource> {
        self.append(last, Some(last)).await;
        self.engine.wait_applied(last).await.unwrap();
        let (head, file) = self.engine.snapshots.file(Some(last)).await.unwrap();
        Snapshot { meta: meta_of(&head), snapshot: file.into() }
    }
}

#[test]
fn no_entry_overtakes_a_snapshot_that_arrives_while_an_earlier_one_is_installed() {
    let world = World::new(1);
    let source = Follower::start(&world, 2);
    let follower = Follower::start(&world, 3);
    let runtime = world.observer();
    world.run(runtime.clone().enter(async move {
        let first = source.snapshot(3).await;
        let second = source.snapshot(20).await;
        follower.append(10, None).await;

        // The next leader gives up each call before it is answered.
        let patience = Duration::from_millis(1);
        let mut installed = Box::pin(follower.raft.install_full_snapshot(leader(2), first));
        while !follower.has_accepted(3).await {
            assert!(runtime.timeout(patience, &mut installed).await.is_err());
        }
        drop(installed);
        // It finds that the follower has further entries. The second of these requests waits for the first.
        for index in [5, 8] {
            let probe = AppendEntriesRequest {
                vote: leader(2),
                prev_log_id: Some(log_id(index)),
                entries: Vec::new(),
                leader_commit: Some(log_id(20)),
            };
            let answer = runtime.timeout(patience, follower.raft.append_entries(probe)).await;
            assert!(answer.is_err(), "the first installation is still running");
        }

        follower.raft.install_full_snapshot(leader(2), second).await.expect("openraft goes on");
        assert_eq!(follower.engine.applied().index(), Some(20));
    }));
}

#[test]
fn a_snapshot_of_entries_that_the_same_leader_has_sent_keeps_the_later_ones() {
    let world = World::new(1);
    let source = Follower::start(&world, 2);
    let follower = Follower::start(&world, 3);
    world.run(world.observer().enter(async move {
        let snapshot = source.snapshot(3).await;
        follower.append(10, None).await;
        follower.raft.install_full_snapshot(leader(1), snapshot).await.expect("openraft goes on");
        follower.engine.wait_applied(3).await.unwrap();
        assert_eq!(follower.engine.applied().index(), Some(3));

        let last = Some(log_id(10));
        let commit = AppendEntriesRequest {
            vote: leader(1),
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: last,
        };
        assert_eq!(follower.raft.append_entries(commit).await.unwrap(), Ok(last));
        follower.engine.wait_applied(10).await.unwrap();
    }));
}
