//! Kinds of faults: their names, how each is drawn, and which effect proves that it happened.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use raft_node::disk::sim::CutPoint;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::random::SeededRandom;
use serde::{Deserialize, Serialize};

use super::FaultStep;
use super::fault::{Fault, HEALTHY, Who};

/// Kind of faults that can be selected by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Two groups of nodes cannot reach each other.
    Partition,
    /// The leader is cut off from all other nodes.
    Isolate,
    /// Links are cut in one direction.
    OneWay,
    /// Two groups of nodes are connected only through one node between them.
    Bridge,
    /// Every node hears a majority, and no two nodes hear the same one.
    Ring,
    /// A partition appears and ends faster than elections complete.
    Flap,
    /// Datagrams are lost.
    Loss,
    /// Datagrams are duplicated.
    Duplicate,
    /// Datagrams are reordered by individual delays.
    Reorder,
    /// All datagrams are delayed.
    Delay,
    /// One node has slow links.
    SlowNode,
    /// Bits in datagrams are flipped.
    Corrupt,
    /// Datagrams are truncated.
    Truncate,
    /// Datagrams arrive again seconds later.
    Replay,
    /// Sends fail with an error.
    SendErrors,
    /// Links have a low rate and a short queue.
    Narrow,
    /// Nodes are killed and restarted: one, the leader, a majority, or all. In simulations this includes a
    /// power cut.
    Kill,
    /// Nodes lose their power, and with it all unsynced data. In simulations, `kill` does that.
    PowerLoss,
    /// Nodes lose their network, including address and name.
    Disconnect,
    /// Nodes lose their power at a chosen point, for example before a vote is written or a snapshot is
    /// renamed.
    Cut,
    /// A node loses its power after it installed a snapshot and before the next sync.
    Install,
    /// Nodes are paused for a while.
    Pause,
    /// Syncs of disks fail: on one node, the leader, a majority, or all.
    Disk,
    /// Disks are full.
    DiskFull,
    /// Disks are slow to sync.
    SlowDisk,
    /// Syncs of disks do not return.
    StalledDisk,
    /// Clocks run too fast or too slow.
    ClockRate,
    /// Wall clocks jump.
    ClockJump,
    /// Machines are suspended for a while, and their clocks stop too.
    Suspend,
    /// The nodes are stopped and restarted one after the other.
    Rolling,
    /// The leader is asked to transfer its leadership.
    Transfer,
    /// Members are removed and added again, or replaced after the loss of their disks. The remaining nodes
    /// are always a quorum.
    Members,
    /// Bits are flipped on the disk of a node, which is then rebuilt from the other nodes. The fault counts
    /// if the node detected it.
    Flip,
    /// Network cards drop batches of datagrams, for the rest of the run.
    LostBatches,
    /// Nodes are recreated behind virtual addresses, and the NAT entries that lead to them go stale. They expire only after
    /// a pause in their traffic.
    StaleNat,
}

impl FaultKind {
    /// All kinds, with their names.
    pub const ALL: [(Self, &'static str); 35] = [
        (Self::Partition, "partition"),
        (Self::Isolate, "isolate"),
        (Self::OneWay, "one-way"),
        (Self::Bridge, "bridge"),
        (Self::Ring, "ring"),
        (Self::Flap, "flap"),
        (Self::Loss, "loss"),
        (Self::Duplicate, "duplicate"),
        (Self::Reorder, "reorder"),
        (Self::Delay, "delay"),
        (Self::SlowNode, "slow-node"),
        (Self::Corrupt, "corrupt"),
        (Self::Truncate, "truncate"),
        (Self::Replay, "replay"),
        (Self::SendErrors, "send-errors"),
        (Self::Narrow, "narrow"),
        (Self::Kill, "kill"),
        (Self::PowerLoss, "power-loss"),
        (Self::Disconnect, "disconnect"),
        (Self::Cut, "cut"),
        (Self::Install, "install"),
        (Self::Pause, "pause"),
        (Self::Disk, "disk"),
        (Self::DiskFull, "disk-full"),
        (Self::SlowDisk, "slow-disk"),
        (Self::StalledDisk, "stalled-disk"),
        (Self::ClockRate, "clock-rate"),
        (Self::ClockJump, "clock-jump"),
        (Self::Suspend, "suspend"),
        (Self::Rolling, "rolling"),
        (Self::Transfer, "transfer"),
        (Self::Members, "members"),
        (Self::Flip, "flip"),
        (Self::LostBatches, "lost-batches"),
        (Self::StaleNat, "stale-nat"),
    ];

    /// Returns whether this kind affects links instead of nodes.
    pub fn is_of_links(self) -> bool {
        self <= Self::Narrow
    }

    /// Returns whether this kind only cuts links completely, as a packet filter can.
    pub fn is_of_cuts(self) -> bool {
        self <= Self::Flap
    }

    /// Returns whether simulations support this kind.
    pub fn is_simulated(self) -> bool {
        !matches!(self, Self::PowerLoss | Self::Disconnect)
    }

    /// Returns whether clusters of containers support this kind.
    pub fn is_of_containers(self) -> bool {
        self.is_of_cuts() || matches!(self, Self::Kill | Self::Disconnect | Self::Pause)
    }

    /// Returns whether nodes can inject this kind themselves, as for `kv-client fault`.
    pub fn is_of_remotes(self) -> bool {
        self.is_of_cuts() || matches!(self, Self::Loss | Self::Delay | Self::SlowNode)
    }

    /// Returns whether clusters of processes support this kind.
    pub fn is_of_processes(self) -> bool {
        !matches!(
            self,
            Self::Narrow
                | Self::Disconnect
                | Self::Cut
                | Self::Install
                | Self::Disk
                | Self::SlowDisk
                | Self::StalledDisk
                | Self::ClockRate
                | Self::ClockJump
                | Self::Suspend
                | Self::SendErrors
                | Self::LostBatches
                | Self::StaleNat
        )
    }

    /// Returns whether real nodes need separate disks for this kind.
    pub fn is_of_disks(self) -> bool {
        matches!(self, Self::PowerLoss | Self::DiskFull)
    }

    /// Returns whether `end` ends all faults of this kind.
    pub fn is_ended_by(self, end: &Fault) -> bool {
        match end {
            Fault::HealLinks => self.is_of_links(),
            Fault::Restart => {
                matches!(
                    self,
                    Self::Kill
                        | Self::PowerLoss
                        | Self::Cut
                        | Self::Install
                        | Self::Disk
                        | Self::Rolling
                        | Self::StaleNat
                )
            }
            Fault::HealDisks => matches!(self, Self::DiskFull | Self::SlowDisk | Self::StalledDisk),
            Fault::HealClocks => matches!(self, Self::ClockRate | Self::ClockJump),
            Fault::Connect => self == Self::Disconnect,
            Fault::Resume => self == Self::Pause,
            Fault::Wake => self == Self::Suspend,
            Fault::Done => matches!(self, Self::Transfer | Self::LostBatches),
            Fault::Return => self == Self::Members,
            Fault::Rebuild => self == Self::Flip,
            _ => false,
        }
    }

    /// Returns the minimum number of nodes for this kind.
    pub fn nodes_min(self) -> u64 {
        match self {
            Self::Ring => 5,
            Self::Bridge | Self::Members | Self::Flip => 3,
            Self::Transfer => 2,
            kind if kind.is_of_links() => 2,
            _ => 1,
        }
    }

    /// Draws the duration of a fault of this kind.
    pub(crate) fn duration(self, random: &mut SeededRandom) -> Duration {
        let more = match self {
            // The other nodes must write more than they keep in their logs.
            Self::Install => Duration::from_secs(2),
            // The node must notice it.
            Self::StalledDisk => Duration::from_secs(3),
            _ => Duration::ZERO,
        };
        Duration::from_millis(random.between(600, 3_000)) + more
    }

    /// Draws fault `number`, of this kind, for the nodes `1..=nodes`. Returns its steps. The last one ends
    /// the fault.
    pub(crate) fn steps(
        self,
        number: u64,
        at: Duration,
        lasts: Duration,
        nodes: u64,
        random: &mut SeededRandom,
    ) -> impl Iterator<Item = FaultStep> + use<> {
        let drawn = self.draw(nodes, lasts, random);
        drawn.into_iter().map(move |(after, fault)| FaultStep { at: at + after, number, kind: self, fault })
    }

    /// Draws a fault of this kind for the nodes `1..=nodes`. Returns its steps within `lasts`, each with its
    /// time since the start of the fault. The last step ends the fault.
    fn draw(self, nodes: u64, lasts: Duration, random: &mut SeededRandom) -> Vec<(Duration, Fault)> {
        let links = |policy| (Fault::Links(policy), Fault::HealLinks);
        let (fault, end) = match self {
            Self::Partition => (Fault::Partition(halves(nodes, random)), Fault::HealLinks),
            Self::Isolate => (Fault::IsolateLeader, Fault::HealLinks),
            Self::OneWay => (Fault::OneWay(random.between(1, nodes)), Fault::HealLinks),
            Self::Bridge => (Fault::Bridge(shuffled(nodes, random)), Fault::HealLinks),
            Self::Ring => (Fault::Ring(shuffled(nodes, random)), Fault::HealLinks),
            Self::Flap => return flap(nodes, lasts, random),
            Self::Loss => links(LinkPolicy { loss: share(random, 50_000, 400_000), ..HEALTHY }),
            Self::Duplicate => links(LinkPolicy { duplicate: share(random, 100_000, 600_000), ..HEALTHY }),
            Self::Reorder => links(LinkPolicy { delay_max_us: share(random, 5_000, 60_000), ..HEALTHY }),
            Self::Delay => {
                let delay_min_us = share(random, 10_000, 80_000);
                links(LinkPolicy { delay_min_us, delay_max_us: delay_min_us + 1_000, ..HEALTHY })
            }
            Self::SlowNode => {
                let (delay_min_us, delay_max_us) = (share(random, 5_000, 40_000), 120_000);
                let policy = LinkPolicy { delay_min_us, delay_max_us, ..HEALTHY };
                (Fault::LinksOf(random.between(1, nodes), policy), Fault::HealLinks)
            }
            Self::Corrupt => links(LinkPolicy { corrupt: share(random, 20_000, 200_000), ..HEALTHY }),
            Self::Truncate => links(LinkPolicy { truncate: share(random, 10_000, 150_000), ..HEALTHY }),
            Self::Replay => links(LinkPolicy { replay: share(random, 50_000, 400_000), ..HEALTHY }),
            Self::SendErrors => (Fault::FailSends(Who::draw(nodes, random)), Fault::HealLinks),
            Self::LostBatches => (Fault::DropBatches(Who::draw(nodes, random)), Fault::Done),
            Self::StaleNat => (Fault::Recreate(Who::draw(nodes, random)), Fault::Restart),
            Self::Narrow => (Fault::Narrow(random.between(5_000, 50_000)), Fault::HealLinks),
            Self::Kill => (Fault::Kill(Who::draw(nodes, random)), Fault::Restart),
            Self::PowerLoss => (Fault::PowerLoss(Who::draw(nodes, random)), Fault::Restart),
            Self::Disconnect => (Fault::Disconnect(Who::draw(nodes, random)), Fault::Connect),
            Self::Cut => {
                let point = CUT_POINTS[random.below(CUT_POINTS.len() as u64) as usize];
                (Fault::Cut(Who::draw(nodes, random), point), Fault::Restart)
            }
            Self::Install => return install(nodes, lasts, random),
            Self::Pause => (Fault::Pause(Who::draw(nodes, random)), Fault::Resume),
            Self::Disk => (Fault::FailSync(Who::draw(nodes, random)), Fault::Restart),
            Self::DiskFull => (Fault::FillDisk(Who::draw(nodes, random)), Fault::HealDisks),
            Self::SlowDisk => {
                // Half of them are merely slow, the others as slow as a disk that is about to fail.
                let ms_max = if random.chance(500_000) { 60 } else { SYNC_MEAN_MS_MAX };
                (Fault::SlowDisk(Who::draw(nodes, random), share(random, 5, ms_max)), Fault::HealDisks)
            }
            Self::StalledDisk => (Fault::StallDisk(Who::draw(nodes, random)), Fault::HealDisks),
            Self::ClockRate => {
                let least = 100 - CLOCK_RATE_PERCENT;
                let rate = share(random, least * 10_000, (100 + CLOCK_RATE_PERCENT) * 10_000);
                (Fault::ClockRate(Who::draw(nodes, random), rate), Fault::HealClocks)
            }
            Self::ClockJump => {
                let ms = random.between(1_000, CLOCK_JUMP_MAX_MS).cast_signed();
                let ms = if random.chance(500_000) { ms } else { -ms };
                (Fault::ClockJump(Who::draw(nodes, random), ms), Fault::HealClocks)
            }
            Self::Suspend if nodes > 1 && random.chance(500_000) => return asleep(lasts),
            Self::Suspend => (Fault::Suspend(Who::draw(nodes, random)), Fault::Wake),
            Self::Rolling => return rolling(nodes, lasts, random),
            Self::Transfer => (Fault::Transfer, Fault::Done),
            Self::Members => {
                let who = Who::one(nodes, random);
                let fault = if random.chance(500_000) { Fault::Remove(who) } else { Fault::Lose(who) };
                (fault, Fault::Return)
            }
            Self::Flip => {
                (Fault::Flip(Who::one(nodes, random), random.between(1, FLIPS_MAX)), Fault::Rebuild)
            }
        };
        vec![(Duration::ZERO, fault), (lasts, end)]
    }
}

fn flap(nodes: u64, lasts: Duration, random: &mut SeededRandom) -> Vec<(Duration, Fault)> {
    let groups = halves(nodes, random);
    let mut steps = Vec::new();
    let mut at = Duration::ZERO;
    while at < lasts {
        steps.push((at, Fault::Partition(groups.clone())));
        at += Duration::from_millis(random.between(50, 200));
        steps.push((at.min(lasts), Fault::HealLinks));
        at += Duration::from_millis(random.between(50, 200));
    }
    steps
}

/// Suspends the leader's machine, and wakes it before its links to the other nodes are restored.
fn asleep(lasts: Duration) -> Vec<(Duration, Fault)> {
    vec![
        (Duration::ZERO, Fault::IsolateLeader),
        // The node still considers itself the leader.
        (Duration::ZERO, Fault::Suspend(Who::Leader)),
        (lasts * 3 / 4, Fault::Wake),
        (lasts, Fault::HealLinks),
    ]
}

/// Stops a node until it needs a snapshot, and cuts its power once it has installed the snapshot.
fn install(nodes: u64, lasts: Duration, random: &mut SeededRandom) -> Vec<(Duration, Fault)> {
    let back = lasts * 4 / 5;
    let node = Who::Nodes(vec![random.between(1, nodes)]);
    vec![
        (Duration::ZERO, Fault::Kill(node.clone())),
        (back, Fault::Restart),
        (back, Fault::Cut(node, CutPoint::Switched)),
        (lasts, Fault::Restart),
    ]
}

fn rolling(nodes: u64, lasts: Duration, random: &mut SeededRandom) -> Vec<(Duration, Fault)> {
    let downtime = lasts / u32::try_from(nodes).unwrap_or(u32::MAX);
    let order = (0..).zip(shuffled(nodes, random));
    order
        .flat_map(|(n, node)| [(downtime * n, Fault::Stop(node)), (downtime * (n + 1), Fault::Restart)])
        .collect()
}

fn share(random: &mut SeededRandom, low: u32, high: u32) -> u32 {
    u32::try_from(random.between(u64::from(low), u64::from(high))).unwrap_or(high)
}

fn shuffled(nodes: u64, random: &mut SeededRandom) -> Vec<u64> {
    let mut all: Vec<u64> = (1..=nodes).collect();
    random.shuffle(&mut all);
    all
}

/// Splits the nodes into two groups, neither of them empty.
fn halves(nodes: u64, random: &mut SeededRandom) -> Vec<Vec<u64>> {
    let mut all = shuffled(nodes, random);
    let others = all.split_off(random.between(1, nodes - 1) as usize);
    vec![all, others]
}

/// Points at which the power is cut. [`CutPoint::Switched`] has a separate fault, since few nodes reach it
/// otherwise.
pub(crate) const CUT_POINTS: [CutPoint; 8] = [
    CutPoint::Vote,
    CutPoint::Append,
    CutPoint::Purge,
    CutPoint::Sync,
    CutPoint::Apply,
    CutPoint::SnapshotWrite,
    CutPoint::SnapshotRename,
    CutPoint::Switch,
];
/// Maximum number of bits flipped by one fault.
const FLIPS_MAX: u64 = 8;
/// Maximum of the mean duration of a sync, in milliseconds. Single syncs take up to half as long again: 2 s.
const SYNC_MEAN_MS_MAX: u32 = 1_333;
/// Maximum error of a clock's rate, in percent: far more than in real clocks.
pub(super) const CLOCK_RATE_PERCENT: u32 = 20;
/// Maximum jump of a wall clock, in milliseconds. All jumps of a run together are shorter than the lifetime
/// of a session.
const CLOCK_JUMP_MAX_MS: u64 = 3_600_000;

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::ALL.iter().find(|(kind, _)| kind == self).map_or("?", |(_, name)| name);
        f.write_str(name)
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.iter().find(|(_, known)| *known == name).map(|(kind, _)| *kind).ok_or_else(|| {
            let known: Vec<&str> = Self::ALL.iter().map(|(_, name)| *name).collect();
            format!("no fault `{name}`: there are {}", known.join(", "))
        })
    }
}
