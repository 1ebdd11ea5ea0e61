//! Configuration of a node: its id, the members, timers and limits.

use std::time::Duration;

use crate::command::{BODY_SIZE_MAX, SESSION_LIFETIME_MS_DEFAULT};
use crate::mvcc::EngineConfig;

/// Configuration of a node. It is the same for the first start and all later ones.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Id of this node in [`NodeConfig::members`], from 0 to [`CONFIGURED_ID_MAX`]. A data folder belongs to
    /// the id that it was created with. A node that replaced a lost one has a higher id in the cluster, but
    /// keeps this one in its configuration.
    pub id: u64,
    /// Members of a new cluster, including this node: id and `host:port`. Once the cluster exists, the
    /// replicated membership applies, and these are only the addresses at which to look for members.
    pub members: Vec<(u64, String)>,
    /// A node with an empty data folder waits until a running cluster adds it, instead of forming a new
    /// cluster with the other members.
    pub joining: bool,
    /// Heartbeat and election timers. They must be the same on all members.
    pub timers: Timers,
    /// As the leader, this node answers linearizable reads from its lease ([`Timers::lease`]), without
    /// confirming its leadership with a majority each time. Default: false, because this relies on clocks. No
    /// member's clock may run 5/3 times as fast as the leader's, and after a suspension of the leader's
    /// machine, its boot clock must show the time that has passed.
    pub lease_reads: bool,
    /// Limits for proposals.
    pub limits: Limits,
    /// Amount of log that is kept.
    pub log: LogRetention,
    /// Settings of the MVCC engine, which has the state.
    pub engine: EngineConfig,
    /// Lifetime of an unused session. It is fixed when the cluster is founded. Default: 24 h.
    pub session_lifetime: Duration,
}

/// Highest id in a configuration. Higher ids are assigned to nodes that are added later or replace lost ones.
pub const CONFIGURED_ID_MAX: u64 = 999;

impl NodeConfig {
    /// Creates a configuration with default timers and limits.
    pub fn new(id: u64, members: Vec<(u64, String)>) -> Self {
        Self {
            id,
            members,
            joining: false,
            timers: Timers::default(),
            lease_reads: false,
            limits: Limits::default(),
            log: LogRetention::default(),
            engine: EngineConfig::default(),
            session_lifetime: Duration::from_millis(SESSION_LIFETIME_MS_DEFAULT),
        }
    }

    /// Returns the address at which the other members reach this node, or an empty string if it is not
    /// listed.
    pub fn address(&self) -> &str {
        self.members.iter().find(|(id, _)| *id == self.id).map_or("", |(_, address)| address)
    }
}

/// Heartbeat and election timers. The defaults suit a LAN. After a leader's last heartbeat, a follower waits
/// for `election_max` (its lease), and then for up to one and a half further heartbeats, before it requests
/// votes. If no leader is elected, it tries again after an election timeout.
///
/// The defaults also work for members that are up to 400 ms apart: a node measures the round trip, and waits
/// longer for answers if it exceeds [`ROUND_TRIP_DEFAULT`].
#[derive(Clone, Debug)]
pub struct Timers {
    /// Time between two heartbeats. Default: 50 ms.
    pub heartbeat: Duration,
    /// Minimum election timeout; several heartbeats. Default: 200 ms.
    pub election_min: Duration,
    /// Maximum election timeout, and the time for which a node that hears from a leader votes for no other.
    /// Default: 350 ms.
    pub election_max: Duration,
    /// Interval at which a leader probes the other members after it has reached no quorum for this time. It
    /// is silent in between. At least twice `election_max`. Default: 1 s.
    pub quorum_loss_probe: Duration,
}

impl Timers {
    /// Returns the timers for members that are up to `round_trip` apart. Up to [`ROUND_TRIP_DEFAULT`] they are the
    /// default ones, and beyond it all grow alike. Longer timers tolerate longer gaps between heartbeats, and
    /// replace a lost leader later.
    ///
    /// A voter with shorter timers than the leader may vote for another one while the leader still trusts its
    /// lease. So use [`NodeConfig::lease_reads`] only if all members have the same timers.
    pub fn for_round_trip(round_trip: Duration) -> Self {
        let round_trip = round_trip.max(ROUND_TRIP_DEFAULT);
        let grown =
            |time: Duration| time.mul_f64(round_trip.as_secs_f64() / ROUND_TRIP_DEFAULT.as_secs_f64());
        let Self { heartbeat, election_min, election_max, quorum_loss_probe } = Self::default();
        Self {
            heartbeat: grown(heartbeat),
            election_min: grown(election_min),
            election_max: grown(election_max),
            quorum_loss_probe: grown(quorum_loss_probe),
        }
    }

    /// Returns these timers, or longer ones with which a follower waits at least `timeout` for a silent leader. The
    /// warning of [`Timers::for_round_trip`] applies.
    #[must_use]
    pub fn with_election_timeout(self, timeout: Duration) -> Self {
        // The silence begins up to one heartbeat after the last one.
        let election_max = self.election_max.max(timeout + self.heartbeat);
        Self { election_max, quorum_loss_probe: self.quorum_loss_probe.max(election_max * 2), ..self }
    }

    /// Returns the time for which a leader may answer reads by itself after sending a message that a quorum
    /// answered: three fifths of `election_max`, 210 ms by default. The rest is a margin for clocks that run
    /// at different speeds.
    pub fn lease(&self) -> Duration {
        self.election_max * 3 / 5
    }

    /// Returns the time that a follower has to make entries durable before it counts as unreachable. They may
    /// wait for a running sync and for that of its mark ([`crate::disk`]) before their own begins. A follower
    /// that is gone is noticed earlier.
    pub(crate) fn append_timeout(&self) -> Duration {
        SYNC_TIME_MAX * 3 + self.election_max
    }
}

/// Longest round trip between members that the default timers cover. Beyond it, nodes wait longer for answers.
pub const ROUND_TRIP_DEFAULT: Duration = Duration::from_millis(150);

/// Duration of the slowest syncs with which a cluster still works well. Slower ones may be repeated.
pub const SYNC_TIME_MAX: Duration = Duration::from_secs(2);

impl Default for Timers {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(350),
            quorum_loss_probe: Duration::from_secs(1),
        }
    }
}

/// Limits that are checked before a proposal. A refused write has certainly had no effect.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum size of the body of a write in bytes. Default and upper bound: [`BODY_SIZE_MAX`].
    pub body_size_max: usize,
    /// Maximum number of unanswered proposals of this node. Further writes are refused as busy. Default:
    /// 8,192.
    pub proposals_max: usize,
    /// Maximum total size of the bodies of those proposals in bytes. Further writes are refused as busy.
    /// Default: 64 MiB.
    pub proposal_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { body_size_max: BODY_SIZE_MAX, proposals_max: 8_192, proposal_bytes_max: 64 << 20 }
    }
}

/// Amount of log that is kept after the state contains its effect. A member that lacks an older entry
/// receives a snapshot.
#[derive(Clone, Debug)]
pub struct LogRetention {
    /// Number of entries that every node keeps, for members that lag slightly. Fewer if they are larger than
    /// [`LOG_KEPT_SIZE_MAX`] bytes in total. Default: 10,000.
    pub entries: u64,
    /// Maximum number of entries that a leader keeps for a member that lacks them. Default: 100,000.
    pub entries_max: u64,
    /// Maximum size of those entries in bytes. Default: 256 MiB.
    pub bytes_max: u64,
}

/// Maximum size in bytes of the log entries that every node keeps.
pub const LOG_KEPT_SIZE_MAX: usize = 4 << 20;

impl Default for LogRetention {
    fn default() -> Self {
        Self { entries: 10_000, entries_max: 100_000, bytes_max: 256 << 20 }
    }
}
