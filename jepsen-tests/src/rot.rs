//! Simulation of bit rot, together with power cuts and partitions.
//!
//! In most episodes, each member loses another value, and one kind of reader finds that. No node may stop for it. In the others,
//! one member has a flipped bit in any file, or loses files: it must then be intact again, or rebuild itself, through further
//! power cuts and partitions. At the end, a value loses all its copies: no node may give its data up, and a salvage must save the rest.

mod nodes;
mod process;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_client::Client;
use kv_client::api::{Consistency, GetRequest, KvClient};
use kv_server::offline;
use kv_server_cluster::data_dir::{Volume, names};
use raft_node::offline::Founder;
use rpc_core::random::SeededRandom;
use rpc_core::sim::World;

pub(crate) use self::nodes::NODES;
use self::nodes::{Nodes, PATIENCE, address};
use crate::operator::volume::{Mishap, Trap};
use crate::plan::FaultKind;
use crate::runner::{Coverage, Run};
use crate::workload::{KeyWrite, Recorder};

/// Sizes of a value in bytes: one that the index has too, one that only the disk has, and one in pieces.
const SMALL: usize = 300;
const MEDIUM: usize = 4_200;
const LARGE: usize = 17_000;

/// Reader that meets the damage first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finder {
    Scrubber,
    Read,
    Apply,
    Snapshot,
    Backup,
    Start,
}

const FINDERS: [Finder; 6] =
    [Finder::Scrubber, Finder::Read, Finder::Apply, Finder::Snapshot, Finder::Backup, Finder::Start];

struct Story {
    nodes: Nodes,
    client: Client,
    recorder: Recorder,
    random: SeededRandom,
    /// Acknowledged values, by key.
    values: BTreeMap<String, Bytes>,
    fault_count: u64,
}

/// Runs a seed in `world`.
pub(crate) fn run(
    world: &World,
    seed: u64,
    lease_reads: bool,
    random: SeededRandom,
    recorder: Recorder,
) -> Result<Run, String> {
    let nodes = Nodes::new(world, if seed.is_multiple_of(2) { 4 } else { 1_000 }, lease_reads)?;
    let story =
        Story { client: nodes.client(), nodes, recorder, random, values: BTreeMap::new(), fault_count: 0 };
    world.run(story.play())
}

/// Returns the bytes by which the first value of a key is found in the files.
fn marker(key: &str) -> Vec<u8> {
    format!("<value of {key}>").into_bytes()
}

/// Returns the index of the log entry that a refusal names.
fn entry_in(refusal: &str) -> Option<u64> {
    let (_, rest) = refusal.split_once("log entry ")?;
    rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl Story {
    async fn play(mut self) -> Result<Run, String> {
        let begun = self.nodes.clock.now();
        for node in NODES {
            self.nodes.start(node);
        }
        self.nodes.agree().await?;
        // From its first save on, a store keeps the values in its files.
        self.put_new(SMALL).await?;
        self.checkpoint().await?;

        let mut finders = FINDERS.to_vec();
        while !finders.is_empty() {
            let finder = finders.swap_remove(self.random.below(finders.len() as u64) as usize);
            self.lose_values(finder).await.map_err(|why| format!("{finder:?}: {why}"))?;
            self.check_rebuilds().await?;
            if finders.len().is_multiple_of(3) {
                self.flip_anywhere().await?;
            }
        }
        self.delete_files().await?;
        self.audit().await?;
        let keys: Vec<&String> = self.values.keys().collect();
        for key in keys.iter().cycle().take(Coverage::SEED.acknowledged as usize) {
            self.recorder.get(&self.client, 0, None, key).await;
        }
        self.lose_all_copies().await?;
        self.nodes.clock.sleep_until(begun + Coverage::SEED.duration).await;

        Ok(Run {
            chronicle: None,
            acknowledged: self.recorder.acknowledged(),
            history: self.recorder.finish(),
            faults: [(FaultKind::Flip, self.fault_count)].into(),
            failures: Vec::new(),
            violations: Vec::new(),
            stale_reads: Vec::new(),
            drift_percent: 0,
            unknown: (0, 0),
            recovery: Some(Duration::ZERO),
            converged: Ok(()),
            duration: self.nodes.clock.now() - begun,
        })
    }

    /// Damages another value on each member, and lets `finder` meet it.
    async fn lose_values(&mut self, finder: Finder) -> Result<(), String> {
        let sizes: &[usize] = match finder {
            Finder::Read | Finder::Apply => &[MEDIUM, LARGE],
            Finder::Start => &[SMALL, MEDIUM],
            Finder::Scrubber | Finder::Snapshot | Finder::Backup => &[SMALL, MEDIUM, LARGE],
        };
        let mut keys = BTreeMap::new();
        for node in NODES {
            let size = self.pick(sizes);
            let key = self.put_new(size).await?;
            if matches!(finder, Finder::Scrubber | Finder::Snapshot | Finder::Start)
                && self.pick(&[false, true])
            {
                // Only the history has the value then.
                self.put(&key, "newer".into()).await?;
            }
            keys.insert(node, key);
        }
        // A start also copes with one bit in the part of the journal that it replays.
        let is_recent = finder == Finder::Start && self.pick(&[false, true]);
        self.put_new(SMALL).await?;
        self.nodes.agree().await?;
        if !is_recent {
            self.checkpoint().await?;
        }

        for (node, key) in &keys {
            // One bit, a few bytes, or so many that they may include the checksum.
            let (lead, mask) = if is_recent {
                (0, &[1][..])
            } else {
                self.pick(&[(0, &[1][..]), (0, &[0xff; 9]), (62, &[0x55; 80])])
            };
            // The bytes before a large value may be those of its neighbour.
            let lead = if finder == Finder::Scrubber && self.values[key].len() == SMALL { lead } else { 0 };
            self.note(format!("{} bytes of {key} on node {node}, for {finder:?}", mask.len()));
            self.nodes.disk(*node)?.rot_at(&marker(key), lead, mask);
        }
        if self.pick(&[false, true]) {
            let node = self.pick(&NODES);
            self.note(format!("node {node} is cut off"));
            self.nodes.isolate(node, Duration::from_millis(self.random.between(200, 5_000)));
        }
        match finder {
            Finder::Scrubber => return self.scrub(&NODES).await.and(self.audit().await),
            Finder::Start => self.restart_all().await?,
            _ => {
                for (node, key) in &keys {
                    self.meet(finder, *node, key).await?;
                }
            }
        }
        // The log may have the same damage, which none of these readers needs.
        self.nodes.agree().await?;
        self.scrub(&NODES).await
    }

    async fn meet(&mut self, finder: Finder, node: u64, key: &str) -> Result<(), String> {
        let server = self.nodes.server(node)?;
        let count_before = server.node().condition().repair_count;
        match finder {
            Finder::Apply => {
                let swap = KeyWrite::Cas(Some(self.values[key].clone()), "swapped".into());
                self.recorder.write(&self.client, 0, key, swap).await;
                self.values.insert(key.to_owned(), "swapped".into());
                self.nodes.agree().await?;
            }
            Finder::Snapshot => {
                self.put_new(SMALL).await?;
                self.nodes.agree().await?;
                let deadline = self.nodes.deadline(node);
                let first = server.node().backup(deadline).await.map_err(text)?.offer;
                let end = server.node().read_backup(&first.name, first.size - 16, 16).map_err(text)?;
                self.nodes.disk(node)?.rot_at(&end, 0, &[1]);
                if server.node().backup(deadline).await.map_err(text)?.offer == first {
                    return Err(format!("node {node} offers a damaged snapshot"));
                }
            }
            Finder::Backup => {
                let mut export = server.node().export_own().await.map_err(text)?;
                while export.load_rows().await.map_err(text)?.is_some() {}
            }
            _ => self.check_value(node, key).await?,
        }
        self.fault_count += server.node().condition().repair_count - count_before;
        Ok(())
    }

    /// Cuts the power of all nodes, and of one of them again while they repair each other.
    async fn restart_all(&mut self) -> Result<(), String> {
        for node in NODES {
            self.nodes.crash(node);
        }
        for node in NODES.into_iter().chain([self.pick(&NODES)]) {
            self.nodes.restart(node);
            let pause_ms = self.pick(&[0, 2, 10, 300]);
            self.nodes.clock.sleep(Duration::from_millis(pause_ms)).await;
        }
        self.nodes.agree().await
    }

    /// Checks that no node has set its data aside for damage that another one could have repaired.
    async fn check_rebuilds(&self) -> Result<(), String> {
        for node in NODES {
            let Some(damage) = self.nodes.take_given_up(node).pop() else { continue };
            if !self.is_last_copy_of_entry(node, &damage) {
                return Err(format!("node {node} has given its data up: {damage}"));
            }
            self.note(format!("node {node} had the last copy of a damaged log entry"));
            self.nodes.supervise(node).await?;
            // The later episodes may need all rebuilds that a day allows.
            let volume = &self.nodes.machines[&node].volume;
            for copy in volume.list("").map_err(text)?.iter().filter(|it| names::aside_number(it).is_some()) {
                volume.delete(copy);
            }
        }
        Ok(())
    }

    /// Returns whether the `damage` of a node is in a log entry that all others have purged, so that none can repair it.
    fn is_last_copy_of_entry(&self, node: u64, damage: &str) -> bool {
        let Some(index) = entry_in(damage) else { return false };
        let purged_of = |other| self.nodes.server(other).ok()?.node().status().purged;
        let mut others = NODES.into_iter().filter(|other| *other != node);
        others.all(|other| purged_of(other).is_some_and(|purged| purged.index >= index))
    }

    async fn flip_anywhere(&mut self) -> Result<(), String> {
        let node = self.pick(&NODES);
        let file = self.nodes.disk(node)?.rot_anywhere().unwrap_or_default();
        let crashes = self.pick(&[false, true]);
        self.note(format!(
            "a bit of {file} on node {node}{}",
            if crashes { ", and a power cut" } else { "" }
        ));
        if crashes {
            self.nodes.restart(node);
            self.disturb_rebuild(node).await?;
        }
        self.scrub(&[node]).await
    }

    async fn delete_files(&mut self) -> Result<(), String> {
        let node = self.pick(&NODES);
        let prefix = self.pick(&["", "JOURNAL", "SYNCED", "identity"]);
        self.note(format!("node {node} loses the files {prefix}*"));
        self.nodes.disk(node)?.delete_files(prefix);
        if self.pick(&[false, true]) {
            let change_count = self.random.below(8);
            self.note(format!(
                "the power of node {node} will fail after {change_count} changes of its folder"
            ));
            self.nodes.machines[&node].volume.set_trap(Trap::Set(Mishap::PowerCut, change_count));
        }
        self.nodes.until("a node without its files stops", || !self.nodes.serves(node)).await?;
        self.disturb_rebuild(node).await
    }

    /// Cuts power and links while a damaged node may be rebuilding itself, and waits until it is back without an operator.
    async fn disturb_rebuild(&mut self, damaged: u64) -> Result<(), String> {
        for _ in 0..self.random.below(4) {
            let pause_ms = self.pick(&[0, 20, 300, 1_000, 2_000]);
            self.nodes.clock.sleep(Duration::from_millis(pause_ms)).await;
            let node = self.pick(&NODES);
            if self.pick(&[false, true]) {
                self.note(format!("node {node} loses its power"));
                self.nodes.restart(node);
            } else {
                self.note(format!("node {node} is cut off"));
                let time = Duration::from_millis(self.pick(&[500, 3_000, 20_000]));
                self.nodes.isolate(node, time);
                self.nodes.clock.sleep(time / 2).await;
            }
        }
        self.nodes.supervise(damaged).await?;

        for damage in self.nodes.take_given_up(damaged) {
            self.note(format!("node {damaged} has rebuilt itself: {damage}"));
        }
        Ok(())
    }

    async fn lose_all_copies(&mut self) -> Result<(), String> {
        let key = "doomed";
        self.put(key, "older".into()).await?;
        let mut value = marker(key);
        value.resize(self.pick(&[MEDIUM, LARGE]), b'.');
        self.put(key, value.into()).await?;
        // These push its entry out of a short log, where every start would read it.
        for _ in 0..24 {
            self.put("later", "value".into()).await?;
        }
        self.checkpoint().await?;
        self.put_new(SMALL).await?;
        self.nodes.agree().await?;
        self.note(format!("all copies of {key}"));
        for node in NODES {
            self.nodes.disk(node)?.rot_at(&marker(key), 0, &[0xff; 9]);
        }
        if self.read(1, key).await.is_ok() {
            return Err("a lost value was served".to_owned());
        }
        self.nodes.until("a node with a lost value stops", || self.nodes.has_ended(1)).await?;
        self.nodes.restart(1);
        self.nodes.until("it refuses to start", || self.nodes.has_ended(1)).await?;
        self.check_rebuilds().await?;

        for node in NODES {
            self.nodes.crash(node);
        }
        let runtime = self.nodes.world.start(1);
        let disk = self.nodes.disk(1)?;
        let old = disk.copy().open(&runtime);
        disk.wipe();
        let new = disk.open(&runtime);
        let founder = Founder { id: 1, address: address(1).to_string() };
        let (_, losses) = offline::salvage(&runtime, &old, &new, &founder).await.map_err(text)?;
        self.nodes.crash(1);
        self.nodes.members = vec![1];
        self.nodes.start(1);
        self.client = self.nodes.client();
        self.values.remove(key);
        self.audit().await?;
        match self.read(1, key).await? {
            None if losses.rows == [key] => Ok(()),
            value => Err(format!("after a salvage with {losses:?}, the lost key has {value:?}")),
        }
    }

    /// Waits for a whole pass of the scrubber on these nodes.
    async fn scrub(&self, nodes: &[u64]) -> Result<(), String> {
        let mut passes = Vec::new();
        for node in nodes {
            let server = self.nodes.server(*node)?;
            server.node().set_scrub_interval(Duration::ZERO);
            passes.push((server.node().condition().scrubbed_ms, server));
        }
        let are_done = || {
            let mut done_count = 0;
            for (_, server) in
                passes.iter().filter(|(last, server)| server.node().condition().scrubbed_ms > *last)
            {
                server.node().set_scrub_interval(Duration::MAX);
                done_count += 1;
            }
            done_count == nodes.len()
        };
        self.nodes.until("a pass of the scrubber", are_done).await
    }

    /// Checks that all disks are intact, and that each member has all acknowledged values.
    async fn audit(&self) -> Result<(), String> {
        self.nodes.agree().await?;
        for node in &self.nodes.members {
            let image = self.nodes.disk(*node)?.copy().open(&self.nodes.clock);
            offline::inspect(&self.nodes.clock, &image)
                .await
                .map_err(|error| format!("node {node}: {error}"))?;
            for key in self.values.keys() {
                self.check_value(*node, key).await?;
            }
        }
        Ok(())
    }

    async fn check_value(&self, node: u64, key: &str) -> Result<(), String> {
        if self.read(node, key).await?.as_ref() != self.values.get(key) {
            return Err(format!("node {node} has a wrong value for {key}"));
        }
        Ok(())
    }

    /// Reads from the node's own disk.
    async fn read(&self, node: u64, key: &str) -> Result<Option<Bytes>, String> {
        let request = GetRequest { key: key.to_owned().into(), consistency: Consistency::Stale };
        let reply = self.client.service::<KvClient>(address(node)).get(request).timeout(PATIENCE).await;
        Ok(reply
            .map_err(|error| format!("node {node} does not serve {key}: {error}"))?
            .value
            .map(|it| it.value))
    }

    /// Lets all members save their changes, so that they read the values from their files.
    async fn checkpoint(&self) -> Result<(), String> {
        self.nodes.agree().await?;
        for node in NODES {
            self.nodes.server(node)?.node().defragment().await.map_err(text)?;
        }
        Ok(())
    }

    async fn put_new(&mut self, size: usize) -> Result<String, String> {
        let key = format!("key{}", self.values.len());
        let mut value = marker(&key);
        value.resize(size, b'.');
        self.put(&key, value.into()).await?;
        Ok(key)
    }

    async fn put(&mut self, key: &str, value: Bytes) -> Result<(), String> {
        let count_before = self.recorder.acknowledged();
        self.recorder.write(&self.client, 0, key, KeyWrite::Put(value.clone())).await;
        if self.recorder.acknowledged() == count_before {
            return Err(format!("{key} was not written"));
        }
        self.values.insert(key.to_owned(), value);
        Ok(())
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    fn note(&self, what: String) {
        self.recorder.end_event(self.recorder.begin_event("rot".to_owned(), what));
    }
}
