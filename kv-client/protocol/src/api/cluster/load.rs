//! Load and times of one member in the last minute. The field names are also those of the JSON of `top` and `slow`.

use serde::{Deserialize, Serialize};

/// Last minute of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLoad {
    /// Busiest users and hosts.
    pub clients: Vec<ClientLoad>,
    /// Busiest prefixes.
    pub prefixes: Vec<PrefixLoad>,
    /// Requests of all clients, including those that are not listed.
    pub total: LoadCounts,
    /// Times of its requests and their stages.
    pub times: MemberTimes,
}

/// Load of one user, or of one host's clients without a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientLoad {
    /// `user NAME` or an IP address, without control characters.
    pub client: String,
    /// Address of a recent request; empty if the client only watches.
    pub address: String,
    /// Its requests.
    pub counts: LoadCounts,
    /// Number of its watches at present.
    pub watches: u64,
    /// Number of its wait sets at present.
    #[serde(default)]
    pub wait_sets: u64,
    /// Number of slots that their ranges take.
    #[serde(default)]
    pub wait_slots: u64,
}

/// Load on the keys with one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixLoad {
    /// Prefix as text. It is quoted and escaped if it has control characters or is not UTF-8.
    pub prefix: String,
    /// Its requests.
    pub counts: LoadCounts,
}

/// Counts of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadCounts {
    /// All requests, including refused ones.
    pub requests: u64,
    /// Refused requests.
    pub refused: u64,
    /// Size of the answers to reads.
    pub read_bytes: u64,
    /// Size of the keys and values in writes that were not refused.
    pub written_bytes: u64,
}

impl LoadCounts {
    /// Adds other counts.
    #[inline]
    pub fn merge(&mut self, other: &Self) {
        self.requests += other.requests;
        self.refused += other.refused;
        self.read_bytes += other.read_bytes;
        self.written_bytes += other.written_bytes;
    }

    /// Returns the measure by which loads are ranked, in which 4 KiB count as much as a request.
    #[inline]
    pub fn weight(&self) -> u64 {
        self.requests + (self.read_bytes + self.written_bytes) / 4_096
    }
}

/// Times of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberTimes {
    /// Id of the member.
    pub id: u64,
    /// Its address, as `host:port`.
    pub address: String,
    /// It is the leader.
    pub leader: bool,
    /// Reads of its clients, from arrival to answer.
    pub read: Timing,
    /// Writes of its clients, from arrival to answer.
    pub write: Timing,
    /// Waits of those reads and writes for their turn.
    pub admission: Timing,
    /// Calls that forward writes, including the leader's work on them.
    pub forward: Timing,
    /// Syncs of its log.
    pub sync: Timing,
    /// Rounds of applied entries.
    pub apply: Timing,
    /// Lateness of a timer, which shows the wait for a processor.
    pub processor: Timing,
    /// Time for which its disk has been stalled, or 0.
    pub stalled_us: u64,
    /// Present round trips to the other members. Empty unless it is the leader.
    pub round_trips: Vec<RoundTrip>,
}

/// Summary of durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// Number of durations.
    pub count: u64,
    /// Mean, in which each ten seconds with an event weigh the same.
    pub mean_us: u64,
    /// Longest duration.
    pub max_us: u64,
    /// Shortest of the last three times, or 0.
    pub latest_us: u64,
}

/// Round trip from the leader to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundTrip {
    /// Id of the member.
    pub to: u64,
    /// Smoothed time.
    pub time_us: u64,
}

/// Writes of one trace that a node has answered as the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSplits {
    /// One for each write.
    pub splits: Vec<TraceSplit>,
}

/// Consecutive parts of a proposal's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSplit {
    /// Number of the call, as in the steps of the trace.
    pub call: u64,
    /// Time until the entry was on the leader's disk, or until its commit if the followers were faster.
    pub append_us: u64,
    /// Further time until a majority had it.
    pub majority_us: u64,
    /// Further time until it was applied.
    pub apply_us: u64,
}
