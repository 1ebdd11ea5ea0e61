//! Requests of the last minute: their senders, their prefixes and their times.

use std::net::SocketAddr;

use kv_client_protocol::api::{ClientLoad, LoadCounts, Login, PrefixLoad};
use raft_node::minute::{Durations, Minute, Summary};
use rpc_core::runtime::Instant;

use super::admission::Load;
use super::busiest::Busiest;
use super::key_shares::KeyShares;
use super::labels::{Label, Sender};
use super::operation::Operation;

/// Facts about a request that are known when it arrives.
pub(crate) struct Arrival {
    pub(crate) at: Instant,
    /// Address of its client.
    address: SocketAddr,
    pub(crate) sender: Sender,
    keys: KeyShares,
    /// `None` unless it reads or writes keys. The times of other requests say nothing, because some wait on purpose.
    pub(crate) load: Option<Load>,
}

impl Arrival {
    /// `login` is `None` if the client could not be identified.
    pub(crate) fn new(
        at: Instant,
        address: SocketAddr,
        login: Option<&Login>,
        operation: &Operation<'_>,
    ) -> Self {
        Self {
            at,
            address,
            sender: Sender::new(login, address),
            keys: KeyShares::of(operation),
            load: operation.load(),
        }
    }
}

/// Request that has ended.
pub(crate) struct Ended<'a> {
    pub(crate) arrival: &'a Arrival,
    /// End of its admission.
    pub(crate) started: Instant,
    pub(crate) at: Instant,
    pub(crate) is_refused: bool,
    /// Number of bytes that it has read.
    pub(crate) read_size: usize,
}

#[derive(Default)]
pub(super) struct Recent {
    tables: Minute<Tables>,
    reads: Durations,
    writes: Durations,
    admissions: Durations,
}

#[derive(Clone, Default)]
struct Tables {
    total: LoadCounts,
    senders: Busiest<Sender>,
    prefixes: Busiest<Label>,
}

/// Copy of the last minute, which can be turned into text without holding up requests.
pub(crate) struct LastMinute {
    windows: Vec<Tables>,
    pub(crate) reads: Summary,
    pub(crate) writes: Summary,
    pub(crate) admissions: Summary,
}

impl Recent {
    pub(super) fn count(&mut self, ended: &Ended<'_>) {
        let arrival = ended.arrival;
        let mut counts =
            LoadCounts { requests: 1, read_bytes: ended.read_size as u64, ..LoadCounts::default() };
        if ended.is_refused {
            counts.refused = 1;
        } else if let Some(load) = arrival.load {
            self.admissions.record(ended.at, ended.started - arrival.at);
            if let Load::Write(size) = load {
                counts.written_bytes = size as u64;
                self.writes.record(ended.at, ended.at - arrival.at);
            } else {
                self.reads.record(ended.at, ended.at - arrival.at);
            }
        }

        // Work of the HTTP port itself, such as a health check, has no client.
        if arrival.address.port() == 0 {
            return;
        }
        let tables = self.tables.at(ended.at);
        tables.total.merge(&counts);
        tables.senders.count(&arrival.sender, arrival.sender.digest(), arrival.address, &counts);
        arrival.keys.split(&counts, |key, counts| {
            let (outer, inner) = key.prefixes();
            tables.prefixes.count(&outer, outer.digest(), arrival.address, counts);
            if let Some(inner) = inner {
                tables.prefixes.count(&inner, inner.digest(), arrival.address, counts);
            }
        });
    }

    pub(super) fn read(&self, now: Instant) -> LastMinute {
        LastMinute {
            windows: self.tables.windows(now).cloned().collect(),
            reads: self.reads.summary(now),
            writes: self.writes.summary(now),
            admissions: self.admissions.summary(now),
        }
    }
}

impl LastMinute {
    pub(crate) fn total(&self) -> LoadCounts {
        let mut total = LoadCounts::default();
        for window in &self.windows {
            total.merge(&window.total);
        }
        total
    }

    /// Returns a row for each client and window.
    pub(crate) fn clients(&self) -> impl Iterator<Item = ClientLoad> {
        self.windows.iter().flat_map(|window| window.senders.rows()).map(|row| ClientLoad {
            client: row.name.to_string(),
            address: row.address.to_string(),
            counts: row.counts,
            ..ClientLoad::default()
        })
    }

    /// Returns a row for each prefix and window.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = PrefixLoad> {
        let rows = self.windows.iter().flat_map(|window| window.prefixes.rows());
        rows.map(|row| PrefixLoad { prefix: row.name.to_string(), counts: row.counts })
    }
}
