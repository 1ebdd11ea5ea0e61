//! Clusters with a fixed size (`--size`): the members are numbered from 0, and have their addresses from one [`Pattern`].
//!
//! The settings of the nodes may differ for a long time, as in a rolling update. So no node acts on its own:
//!
//! - The size that counts is in the log, and only an operator changes it (`kv-client member resize`). Only that request
//!   removes members. Until the first one, a new node's own setting decides whether it is added.
//! - A node without a vote applies to the leader (`applicant`). The leader adds it, lets it replace the member whose
//!   data it has lost, or refuses with a reason.
//! - The leader decides both kinds of request by the pure functions of `plan`, one request at a time
//!   (`leader`).
//!
//! A new cluster forms as any other: when all numbers below the setting have answered that they are empty.
//!
//! This module knows neither keys nor the rights of clients.

pub(crate) mod applicant;
pub(crate) mod leader;
mod pattern;
pub(crate) mod plan;

use kv_client_protocol::api::CLUSTER_SIZE_MAX;
pub use pattern::Pattern;

/// Settings of a node in a cluster with a size.
#[derive(Clone, Debug)]
pub struct SizeConfig {
    /// Addresses of the members.
    pub pattern: Pattern,
    /// Number of this node.
    pub number: u64,
    /// Number of members of a new cluster.
    pub size: u64,
    /// With an empty directory, this node replaces the member that has its number.
    pub replaces_lost: bool,
}

impl SizeConfig {
    /// Returns the members for this node's configuration: all numbers below the size, and those up to its own.
    pub fn members(&self) -> Vec<(u64, String)> {
        self.pattern.members(self.size.max(self.number + 1))
    }

    /// Returns the addresses of all higher numbers. The cluster may have outgrown this node's setting.
    pub(crate) fn further(&self) -> Vec<String> {
        (self.size.max(self.number + 1)..CLUSTER_SIZE_MAX)
            .map(|number| self.pattern.address(number))
            .collect()
    }
}
