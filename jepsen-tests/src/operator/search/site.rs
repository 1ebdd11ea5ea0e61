//! The machines of one sequence: takes the steps, and shows the oracle what the nodes serve.

mod commands;

use std::time::Duration;

use kv_client::api::RosterChange;
use kv_server_cluster::data_dir::Volume;
use kv_server_cluster::data_dir::names::{MEMBER, UNFINISHED};
use raft_node::offline::{self, Glance};
use rpc_core::sim::World;

use super::oracle::{Keys, Past, is_older};
use super::scope::Scope;
use super::step::{Act, Step};
use crate::operator::layout::{self, Layout, Style};
use crate::operator::machines::{Machines, Settings};
use crate::operator::staff::Operator;
use crate::operator::volume::etcd::EtcdFiles;
use crate::operator::volume::{Mishap, SimVolume, Trap};
use crate::operator::{clients, runbooks};
use crate::workload::Recorder;

pub(super) struct Site {
    pub(super) scope: Scope,
    pub(super) machines: Machines,
    pub(super) operator: Operator,
    hosts: Vec<Host>,
    backup: Backup,
    isolated: Option<u64>,
    write_count: u64,
}

/// What the search knows about one machine.
#[derive(Clone, Default)]
pub(super) struct Host {
    pub(super) past: Past,
    /// State that its node served at the last look.
    pub(super) serving: Option<Keys>,
    pub(super) is_lost: bool,
    image: Option<Image>,
    /// Only its `member/` counts.
    saved_member: Option<Image>,
}

#[derive(Clone)]
struct Image {
    volume: SimVolume,
    past: Past,
}

/// One state, in the formats of both programs.
#[derive(Default)]
struct Backup {
    keys: Keys,
    snapshot: Vec<u8>,
    member: EtcdFiles,
}

impl Site {
    pub(super) fn new(world: &World, scope: Scope, recorder: Recorder) -> Self {
        let style = if scope.voter_count() == 1 { Style::Grown } else { Style::Listed };
        let machines = Machines::new(world, Layout::plain(style), recorder.clone());
        Self {
            scope,
            operator: Operator::new(machines.clone(), recorder, world.fork_random()),
            machines,
            hosts: vec![Host::default(); scope.machine_count() as usize],
            backup: Backup::default(),
            isolated: None,
            write_count: 0,
        }
    }

    pub(super) async fn install(&mut self) -> Result<(), String> {
        for number in self.numbers() {
            self.machines.start(number, Settings::Usual);
        }
        self.write(0).await?;
        for learner in self.scope.voter_count()..self.scope.machine_count() {
            let add = RosterChange::Add { peer_urls: vec![layout::peer_url(learner)], learner: true };
            self.machines.cluster_client(learner).roster_change(add).await.map_err(|it| it.to_string())?;
        }
        self.settle().await?;

        self.backup = Backup {
            keys: self.host(0).serving.clone().ok_or("the new cluster does not serve")?,
            snapshot: self.operator.snapshot().await?,
            member: runbooks::save_snapshot(&self.operator).await?,
        };
        for number in self.numbers() {
            self.host_mut(number).image = Some(self.image_of(number));
        }
        self.write(0).await?;
        self.settle().await
    }

    /// Takes a step, and lets the nodes react. Returns false if the step does not apply.
    pub(super) async fn take(&mut self, step: Step) -> Result<bool, String> {
        let Step { act, machine: number, moment } = step;
        if !self.applies(step) {
            return Ok(false);
        }
        self.machines.note("operator", step.to_string());
        let volume = self.machines.get(number).volume;
        let cut = moment.filter(|_| act != Act::ForceBehindFirewall);
        volume.set_trap(cut.map_or(Trap::Off, |count| Trap::Set(Mishap::PowerCut, count)));

        match act {
            Act::Start => self.machines.start(number, Settings::Usual),
            Act::Run => {
                self.machines.start(number, Settings::Usual);
                self.settle().await?;
                if self.host(number).serving.is_some() {
                    self.write(number).await?;
                }
            }
            Act::Write => self.write(number).await?,
            Act::Cut => {
                self.machines.network.partition(&[number]);
                self.isolated = Some(number);
            }
            Act::Heal => self.heal(),
            Act::Force => self.force(number).await?,
            Act::ForceBehindFirewall => self.force_behind_firewall(number, moment.unwrap_or(0)).await?,
            _ => self.change_folder(act, number).await?,
        }
        self.settle().await?;

        let has_struck = matches!(volume.trap(), Trap::Sprung(_));
        volume.set_trap(Trap::Off);
        Ok(cut.is_none() || has_struck)
    }

    fn applies(&self, Step { act, machine, moment }: Step) -> bool {
        let Some(host) = self.hosts.get(machine as usize) else { return false };
        match act {
            Act::Write => host.serving.is_some(),
            Act::Kill => self.is_on(machine),
            Act::Cut => self.isolated.is_none(),
            Act::Heal => self.isolated.is_some(),
            Act::ForceBehindFirewall => {
                let is_healthy = self.isolated.is_none() && self.hosts.iter().all(|it| it.serving.is_some());
                is_healthy && moment < Some(FIREWALL_MOMENTS)
            }
            Act::PutMemberBack => host.saved_member.is_some(),
            Act::CopyMember | Act::DeleteMember => {
                self.machines.get(machine).volume.modified(MEMBER).is_some()
            }
            Act::TouchMember => self.machines.get(machine).volume.etcd().is_some(),
            _ => true,
        }
    }

    async fn write(&mut self, number: u64) -> Result<(), String> {
        self.write_count += 1;
        let client = self.machines.client(number).with_timeout(Duration::from_secs(10));
        let outcome = client.put(format!("w/{}", self.write_count), "").await;
        outcome.committed().map(drop).map_err(|error| format!("node {number} takes no write: {error}"))
    }

    pub(super) fn heal(&mut self) {
        self.machines.network.heal();
        self.isolated = None;
    }

    /// The flag gives up the writes of absent members, but not those of one that runs.
    async fn force(&mut self, number: u64) -> Result<(), String> {
        let cluster = self.cluster_of(number);
        let mates = self.neighbours(number).into_iter().filter(|it| self.cluster_of(*it) == cluster);
        let states = mates.filter_map(|mate| Some((mate, self.own_keys(mate)?)));
        self.host_mut(number).past.seen = states.max_by_key(|(_, keys)| keys.len());
        self.machines.start(number, Settings::Forced);
        self.settle().await?;
        self.host_mut(number).past.seen = None;
        Ok(())
    }

    async fn force_behind_firewall(&mut self, number: u64, moment: u64) -> Result<(), String> {
        let before = self.machines.get(number).folder;
        self.machines.network.block_udp(number);
        self.machines.start(number, Settings::Forced);
        self.machines.clock().sleep(Duration::from_millis(3_000 + 500 * moment)).await;
        self.heal();
        self.settle().await?;
        if self.machines.get(number).folder != before {
            return Err(format!("node {number} has left a cluster that has a quorum"));
        }
        Ok(())
    }

    /// Waits until each node serves, or has had the time to say why it does not.
    pub(super) async fn settle(&mut self) -> Result<(), String> {
        let clock = self.machines.clock();
        let begun = clock.now();
        loop {
            clock.sleep(LOOK_INTERVAL).await;
            for number in self.numbers() {
                self.look_at(number).await?;
            }
            if self.numbers().all(|number| clock.now() - begun >= self.patience(number)) {
                return self.compare_neighbours();
            }
        }
    }

    fn patience(&self, number: u64) -> Duration {
        let machine = self.machines.get(number);
        let is_divided =
            self.neighbours(number).iter().any(|it| self.cluster_of(*it) != self.cluster_of(number));
        Duration::from_secs(match machine.settings {
            None => 0,
            Some(_) if machine.refusal.is_some() => 0,
            Some(_) if self.host(number).serving.is_some() && !is_divided => 0,
            Some(Settings::Forced) => 15,
            Some(_) => 7,
        })
    }

    async fn look_at(&mut self, number: u64) -> Result<(), String> {
        self.host_mut(number).serving = None;
        let machine = self.machines.get(number);
        let failure = self.machines.take_failure(number);
        let is_unfinished = failure.is_some() && machine.volume.size(UNFINISHED).is_some();
        if is_unfinished || matches!(machine.volume.trap(), Trap::Sprung(_)) {
            self.machines.stop(number);
            return Ok(());
        }
        if let Some(failure) = failure {
            return Err(failure);
        }

        let status = machine.server.as_ref().map(|server| server.node().status());
        let Some(cluster) = status.filter(|it| it.is_ready()).and_then(|it| it.cluster) else {
            return Ok(());
        };
        let Ok(keys) = clients::written_keys(&self.machines.client(number)).await else { return Ok(()) };
        if self.machines.get(number).process == machine.process {
            let host = self.host_mut(number);
            host.past.serve(cluster, &keys).map_err(|what| format!("node {number} {what}"))?;
            host.serving = Some(keys);
        }
        Ok(())
    }

    /// Checks the nodes of different clusters that have had time to meet, and records what they have seen.
    fn compare_neighbours(&mut self) -> Result<(), String> {
        for number in self.numbers() {
            let Some(keys) = self.host(number).serving.clone() else { continue };
            let cluster = self.cluster_of(number);
            for other in self.neighbours(number) {
                let Some(theirs) = self.own_keys(other).filter(|_| self.cluster_of(other) != cluster) else {
                    continue;
                };
                if self.host(other).serving.is_some() {
                    return Err(format!("the nodes {number} and {other} serve two clusters"));
                }
                if is_older(&keys, &theirs) && self.origin_of(other) == cluster {
                    return Err(format!(
                        "node {number} serves {keys:?} beside its successor with {theirs:?}"
                    ));
                }
                if is_older(&theirs, &keys) && self.origin_of(number) == self.cluster_of(other) {
                    self.host_mut(other).past.seen = Some((number, keys.clone()));
                }
            }
        }
        Ok(())
    }

    /// Returns a text that is the same for states that need not both be explored.
    pub(super) fn describe(&self) -> String {
        let mut lines = vec![format!("{:?}", self.isolated)];
        for (number, host) in (0..).zip(&self.hosts) {
            let machine = self.machines.get(number);
            let phase = machine.server.map(|server| server.node().status().phase);
            lines.push(format!("{:?} {phase:?} {:?} {:?}", machine.settings, host.serving, host.past));
            lines.push(machine.volume.describe());
            if let Some(image) = &host.image {
                lines.push(format!("image {} {:?}", image.volume.describe(), image.past));
            }
            if let Some(saved) = &host.saved_member {
                let volume = machine.volume.copy();
                volume.put_member_of(&saved.volume);
                lines.push(format!("member {} {:?}", volume.describe(), saved.past.allowed()));
            }
        }
        lines.join("\n")
    }

    pub(super) fn numbers(&self) -> std::ops::Range<u64> {
        0..self.scope.machine_count()
    }

    pub(super) fn host(&self, number: u64) -> &Host {
        &self.hosts[number as usize]
    }

    pub(super) fn host_mut(&mut self, number: u64) -> &mut Host {
        &mut self.hosts[number as usize]
    }

    pub(super) fn is_on(&self, number: u64) -> bool {
        self.machines.get(number).settings.is_some()
    }

    /// Returns the other machines whose nodes this one can hear.
    fn neighbours(&self, number: u64) -> Vec<u64> {
        let is_linked =
            |other: &u64| *other != number && self.isolated.is_none_or(|it| it != number && it != *other);
        let speaks = |other: &u64| self.is_on(*other) && self.machines.get(*other).refusal.is_none();
        self.numbers().filter(is_linked).filter(speaks).collect()
    }

    pub(super) fn cluster_of(&self, number: u64) -> Option<u128> {
        self.glance(number, "")?.cluster
    }

    fn origin_of(&self, number: u64) -> Option<u128> {
        self.glance(number, "")?.source?.cluster
    }

    /// Returns the state that the node's present storage has last served.
    pub(super) fn own_keys(&self, number: u64) -> Option<Keys> {
        self.keys_in(number, "")
    }

    fn keys_in(&self, number: u64, folder: &str) -> Option<Keys> {
        self.host(number).past.keys_in(self.glance(number, folder)?.cluster).cloned()
    }

    fn glance(&self, number: u64, folder: &str) -> Option<Glance> {
        // Opening the disk of a running node would end its own handle.
        offline::glance(&*self.machines.get(number).volume.copy().files(folder)?).ok()?
    }

    fn image_of(&self, number: u64) -> Image {
        Image { volume: self.machines.get(number).volume.copy(), past: self.host(number).past.clone() }
    }
}

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of moments at which a firewall opens. They cover more than one round of a forced node's questions.
const FIREWALL_MOMENTS: u64 = 12;
