//! Faults and the actions that end them.

use std::fmt;

use raft_node::disk::sim::CutPoint;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::random::SeededRandom;
use serde::{Deserialize, Serialize};

/// Fault, or the action that ends faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// Nodes in different groups cannot reach each other.
    Partition(Vec<Vec<u64>>),
    /// The leader is cut off from the other nodes.
    IsolateLeader,
    /// Datagrams from the first node to the other nodes are lost; those to it arrive.
    OneWay(u64),
    /// The nodes before the middle one and the nodes behind it cannot reach each other.
    Bridge(Vec<u64>),
    /// The nodes form a ring. Each hears only its neighbours, which are a majority together with itself.
    Ring(Vec<u64>),
    /// All links between nodes follow this policy.
    Links(LinkPolicy),
    /// All links from and to one node follow this policy.
    LinksOf(u64, LinkPolicy),
    /// All links between nodes are limited to this many bytes per second.
    Narrow(u64),
    /// All sends of the nodes fail with an error, as under a rule of their firewalls.
    FailSends(Who),
    /// From now on, the network cards of the nodes drop every batch of datagrams.
    DropBatches(Who),
    /// The nodes are killed, and will start on new machines behind their addresses. The NAT entries of those who have called
    /// them stay, and lead nowhere.
    Recreate(Who),
    /// All links are healthy again.
    HealLinks,
    /// The nodes are killed. Unsynced data may be lost if the cluster can simulate that.
    Kill(Who),
    /// The nodes lose their power now.
    PowerLoss(Who),
    /// The nodes lose their network.
    Disconnect(Who),
    /// All nodes have a network again, possibly with other addresses.
    Connect,
    /// The nodes lose their power when they next reach this point.
    Cut(Who, CutPoint),
    /// The next sync of the nodes' disks fails, so the nodes must stop. Unsynced data may be lost and writes
    /// may be torn.
    FailSync(Who),
    /// A node is asked to stop.
    Stop(u64),
    /// Starts all nodes that were killed or stopped.
    Restart,
    /// The nodes' disks have no space left for client writes.
    FillDisk(Who),
    /// Syncs of the nodes' disks take about this many milliseconds.
    SlowDisk(Who, u32),
    /// No sync of the nodes' disks returns.
    StallDisk(Who),
    /// All disks work normally again.
    HealDisks,
    /// The nodes' clocks run at this rate, in parts per million of real time.
    ClockRate(Who, u32),
    /// The nodes' wall clocks jump by this many milliseconds.
    ClockJump(Who, i64),
    /// All clocks run at the right rate again. Their offsets remain.
    HealClocks,
    /// The processes of the nodes are paused.
    Pause(Who),
    /// All paused nodes continue.
    Resume,
    /// The nodes' machines are suspended: processes and clocks stop, and datagrams to them are lost.
    Suspend(Who),
    /// All suspended machines continue.
    Wake,
    /// The leader transfers its leadership to another node.
    Transfer,
    /// The nodes are removed from the members. Their processes continue to run.
    Remove(Who),
    /// The nodes lose their disks. Each starts with an empty disk and replaces itself as a new member.
    Lose(Who),
    /// Removed nodes return with empty disks, as new members.
    Return,
    /// This many bits are flipped on the disks of the nodes, which are stopped for that.
    Flip(Who, u64),
    /// Nodes with flipped bits are rebuilt from the other nodes.
    Rebuild,
    /// End of a fault that needs no repair.
    Done,
}

/// Nodes to which a fault applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Who {
    /// The leader when the step is applied, or the first node if there is none.
    Leader,
    /// These nodes.
    Nodes(Vec<u64>),
    /// All nodes.
    All,
}

impl Fault {
    /// Returns whether this ends a fault.
    pub fn is_end(&self) -> bool {
        matches!(
            self,
            Self::HealLinks
                | Self::Connect
                | Self::Restart
                | Self::Resume
                | Self::Wake
                | Self::HealDisks
                | Self::HealClocks
                | Self::Return
                | Self::Rebuild
                | Self::Done
        )
    }
}

/// Policy of links without faults.
pub const HEALTHY: LinkPolicy = LinkPolicy {
    cut: false,
    loss: 0,
    duplicate: 0,
    replay: 0,
    corrupt: 0,
    truncate: 0,
    delay_min_us: 50,
    delay_max_us: 500,
};

impl Who {
    /// Draws the leader or any single node.
    pub(super) fn one(nodes: u64, random: &mut SeededRandom) -> Self {
        if random.chance(400_000) { Self::Leader } else { Self::Nodes(vec![random.between(1, nodes)]) }
    }

    pub(super) fn draw(nodes: u64, random: &mut SeededRandom) -> Self {
        match random.below(10) {
            0..4 => Self::Leader,
            4..7 => Self::Nodes(vec![random.between(1, nodes)]),
            7..9 => {
                let mut all: Vec<u64> = (1..=nodes).collect();
                random.shuffle(&mut all);
                all.truncate(nodes as usize / 2 + 1);
                Self::Nodes(all)
            }
            _ => Self::All,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition(groups) => {
                let groups: Vec<String> = groups.iter().map(|group| format!("{group:?}")).collect();
                write!(f, "partition {}", groups.join("|"))
            }
            Self::IsolateLeader => f.write_str("isolate the leader"),
            Self::OneWay(node) => write!(f, "one-way: nothing from {node} arrives"),
            Self::Bridge(nodes) => {
                write!(f, "bridge: only {} hears all of {nodes:?}", nodes[nodes.len() / 2])
            }
            Self::Ring(nodes) => write!(f, "ring: each hears only its neighbours in {nodes:?}"),
            Self::Links(policy) => write!(f, "links:{}", Shown(policy)),
            Self::LinksOf(node, policy) => write!(f, "links of {node}:{}", Shown(policy)),
            Self::Narrow(rate) => write!(f, "links carry {} KB/s", rate / 1_000),
            Self::FailSends(who) => write!(f, "sends fail: {who}"),
            Self::DropBatches(who) => write!(f, "batches of datagrams vanish from now on: {who}"),
            Self::Recreate(who) => write!(f, "recreate {who} behind NAT"),
            Self::HealLinks => f.write_str("heal links"),
            Self::Kill(who) => write!(f, "kill {who}"),
            Self::PowerLoss(who) => write!(f, "the power of {who} goes"),
            Self::Disconnect(who) => write!(f, "disconnect {who}"),
            Self::Connect => f.write_str("connect"),
            Self::Cut(who, point) => write!(f, "the power of {who} goes at {point:?}"),
            Self::FailSync(who) => write!(f, "the next sync fails: {who}"),
            Self::Stop(node) => write!(f, "ask {node} to stop"),
            Self::Restart => f.write_str("restart"),
            Self::FillDisk(who) => write!(f, "no space on the disk of {who}"),
            Self::SlowDisk(who, ms) => write!(f, "syncs take about {ms} ms: {who}"),
            Self::StallDisk(who) => write!(f, "no sync returns: {who}"),
            Self::HealDisks => f.write_str("heal disks"),
            Self::ClockRate(who, rate) => write!(f, "clocks run at {} %: {who}", f64::from(*rate) / 10_000.0),
            Self::ClockJump(who, ms) => write!(f, "wall clocks jump by {ms} ms: {who}"),
            Self::HealClocks => f.write_str("heal clocks"),
            Self::Pause(who) => write!(f, "pause {who}"),
            Self::Resume => f.write_str("resume"),
            Self::Suspend(who) => write!(f, "suspend {who}"),
            Self::Wake => f.write_str("wake"),
            Self::Transfer => f.write_str("the leader hands over"),
            Self::Remove(who) => write!(f, "remove {who} from the members"),
            Self::Lose(who) => write!(f, "the disk of {who} is lost"),
            Self::Return => f.write_str("the removed come back"),
            Self::Flip(who, bits) => write!(f, "{bits} bits flip on the disk of {who}"),
            Self::Rebuild => f.write_str("rebuild the damaged"),
            Self::Done => f.write_str("over"),
        }
    }
}

struct Shown<'a>(&'a LinkPolicy);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(policy) = self;
        for (what, share) in [
            ("loss", policy.loss),
            ("duplicate", policy.duplicate),
            ("replay", policy.replay),
            ("corrupt", policy.corrupt),
            ("truncate", policy.truncate),
        ] {
            if share > 0 {
                write!(f, " {what} {:.1} %", f64::from(share) / 10_000.0)?;
            }
        }
        write!(f, " delay {}..{} us", policy.delay_min_us, policy.delay_max_us)
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("the leader"),
            Self::Nodes(nodes) => write!(f, "{nodes:?}"),
            Self::All => f.write_str("all"),
        }
    }
}
