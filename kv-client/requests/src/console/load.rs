//! Reports of `top` and `slow`, made from the last minute of each member. The command and the HTTP port share them.

mod verdict;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rpc_core::rpc::{CallError, Code};
use serde::Serialize;

pub use self::verdict::{Cause, Diagnosis};
use crate::api::{ClientLoad, Denial, KvError, LoadCounts, MemberLoad, MemberTimes, PrefixLoad, Roster};
use crate::console::survey::{Description, names};

/// Maximum number of clients, and of prefixes, in a report.
const ROWS_MAX: usize = 20;

/// Answers of all members.
#[derive(Clone, Debug, Default)]
pub struct ClusterLoad {
    /// Members that have answered.
    pub members: Vec<MemberLoad>,
    /// The others.
    pub missing: Vec<Missing>,
}

/// Member that is not included in a report.
#[derive(Clone, Debug, Serialize)]
pub struct Missing {
    /// Its address, as `host:port`.
    pub address: String,
    /// Reason, for people.
    pub reason: String,
}

/// Report on the causes of the load.
#[derive(Clone, Debug, Serialize)]
pub struct TopReport {
    /// Requests of all clients.
    pub total: LoadCounts,
    /// Clients, the busiest first.
    pub clients: Vec<ClientLoad>,
    /// Prefixes, the busiest first.
    pub prefixes: Vec<PrefixLoad>,
    /// Members whose clients are not counted.
    pub missing: Vec<Missing>,
}

/// Report on the time that requests take.
#[derive(Clone, Debug, Serialize)]
pub struct SlowReport {
    /// Members in the order of their ids.
    pub members: Vec<MemberTimes>,
    /// Names of those members, by the ids of their nodes. Empty if the names say no more than the ids.
    pub names: BTreeMap<u64, String>,
    /// Members whose times are unknown.
    pub missing: Vec<Missing>,
    /// Conclusion.
    pub verdict: Diagnosis,
}

impl ClusterLoad {
    /// Adds the outcome of asking the member at `address`.
    pub fn add_answer(&mut self, address: String, answer: Result<MemberLoad, CallError<KvError>>) {
        let reason = match answer {
            Ok(member) => return self.members.push(member),
            Err(CallError::Method(error)) => error.to_string(),
            Err(CallError::Rpc(error)) if error.code == Code::MethodNotFound => Denial::NO_METHOD.to_owned(),
            Err(CallError::Rpc(_)) => "no answer".to_owned(),
        };
        self.missing.push(Missing { address, reason });
    }

    /// Adds up the clients and prefixes of all members.
    pub fn top(&self) -> TopReport {
        let mut total = LoadCounts::default();
        for member in &self.members {
            total.merge(&member.total);
        }
        TopReport {
            total,
            clients: busiest_clients(self.members.iter().flat_map(|it| it.clients.clone()), ROWS_MAX),
            prefixes: busiest_prefixes(self.members.iter().flat_map(|it| it.prefixes.clone()), ROWS_MAX),
            missing: self.missing.clone(),
        }
    }

    /// Compares the times of all members.
    pub fn slow(&self, roster: &Roster) -> SlowReport {
        let mut members: Vec<_> = self.members.iter().map(|member| member.times.clone()).collect();
        members.sort_by_key(|member| member.id);
        let missing: Vec<_> = self.missing.iter().map(|it| names::address(roster, &it.address)).collect();
        let verdict = verdict::diagnose(&members, &missing, roster);
        let names = members.iter().filter_map(|it| Some((it.id, names::name(roster, it.id)?))).collect();
        SlowReport { members, names, missing: self.missing.clone(), verdict }
    }
}

impl SlowReport {
    /// Corrects the report by the description of the cluster. The times say nothing about requests that find no quorum.
    #[must_use]
    pub fn beside(mut self, cluster: &Description, roster: &Roster) -> Self {
        for member in &mut self.members {
            member.leader = cluster.leader == Some(member.id);
        }
        let problems = cluster.problems(&|id| names::node(roster, id));
        if !problems.is_empty() {
            self.verdict.message =
                format!("The cluster is impaired: {}. {}", problems.join("; "), self.verdict.message);
        }
        self
    }
}

/// Adds up the rows of each client, and returns the `count` busiest. A watch or a slot counts as much as a request.
pub fn busiest_clients(rows: impl Iterator<Item = ClientLoad>, count: usize) -> Vec<ClientLoad> {
    let mut sums: BTreeMap<String, ClientLoad> = BTreeMap::new();
    for row in rows {
        let sum = sums.entry(row.client.clone()).or_default();
        sum.client = row.client;
        sum.counts.merge(&row.counts);
        sum.watches += row.watches;
        sum.wait_sets += row.wait_sets;
        sum.wait_slots += row.wait_slots;
        if !row.address.is_empty() {
            sum.address = row.address;
        }
    }

    let mut busiest: Vec<_> = sums.into_values().collect();
    busiest.sort_by_key(|row| Reverse(row.counts.weight() + row.watches.max(row.wait_slots)));
    busiest.truncate(count);
    busiest
}

/// Adds up the rows of each prefix, and returns the `count` busiest.
pub fn busiest_prefixes(rows: impl Iterator<Item = PrefixLoad>, count: usize) -> Vec<PrefixLoad> {
    let mut sums: BTreeMap<String, LoadCounts> = BTreeMap::new();
    for row in rows {
        sums.entry(row.prefix).or_default().merge(&row.counts);
    }

    let mut busiest: Vec<_> =
        sums.into_iter().map(|(prefix, counts)| PrefixLoad { prefix, counts }).collect();
    busiest.sort_by_key(|row| Reverse(row.counts.weight()));
    busiest.truncate(count);
    busiest
}
