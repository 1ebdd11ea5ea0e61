//! Settings of the machines. Nobody updates them, so they become outdated.

use std::time::Duration;

use kv_server_cluster::backup::Schedule;
use kv_server_cluster::size::{Pattern, SizeConfig};
use raft_node::NodeConfig;
use raft_node::offline::Founder;
use rpc_core::random::SeededRandom;

/// Number of machines. They are numbered from 0.
pub(crate) const MACHINES: u64 = 6;
/// Machine that only runs clones.
pub(super) const SPARE: u64 = MACHINES - 1;

/// Way in which a cluster was installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// Three founders list each other. Later members list all before them.
    Listed,
    /// As under kubeadm: the founder lists only itself, and each later member all before it.
    Grown,
    /// As in the chart, with this setting `size`.
    Sized(u64),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) style: Style,
    pub(super) replace_lost: bool,
    lease_reads: bool,
    /// Leaders keep so little log that new members need snapshots.
    pub(super) has_short_log: bool,
    pub(super) backups: Option<Schedule>,
    /// The operator often gives a replacement too little time, so that it ends halfway.
    pub(super) is_impatient: bool,
    /// The nodes run as `etcd`.
    pub(super) is_etcd: bool,
}

impl Layout {
    pub(super) fn draw(seed: u64, lease_reads: bool, random: &mut SeededRandom) -> Self {
        let style = [Style::Listed, Style::Grown, Style::Sized(1), Style::Sized(3)][(seed % 4) as usize];
        // Half of the seeds without a size, which etcd's flags do not have.
        let is_etcd = matches!(seed % 16, 4 | 5 | 8 | 9);
        let backups = match seed % 5 {
            _ if is_etcd => None,
            0 | 1 => Some(Schedule { full: Duration::from_secs(6), ..Schedule::default() }),
            2 => Some(Schedule::default()),
            _ => None,
        };
        Self {
            style,
            replace_lost: random.below(2) == 0,
            lease_reads,
            has_short_log: random.below(2) == 0,
            backups,
            is_impatient: seed % 7 == 5,
            is_etcd,
        }
    }

    /// Returns the layout of the search: the nodes run as `etcd`, and replace themselves.
    pub(super) fn plain(style: Style) -> Self {
        Self {
            style,
            replace_lost: true,
            lease_reads: false,
            has_short_log: false,
            backups: None,
            is_impatient: false,
            is_etcd: true,
        }
    }

    pub(super) fn founder_count(self) -> u64 {
        match self.style {
            Style::Listed => 3,
            Style::Grown => 1,
            Style::Sized(size) => size,
        }
    }

    pub(super) fn size(self, number: u64) -> Option<SizeConfig> {
        let Style::Sized(size) = self.style else { return None };
        Some(SizeConfig { pattern: Pattern::of(PATTERN)?, number, size, replaces_lost: self.replace_lost })
    }

    pub(super) fn node(self, number: u64) -> NodeConfig {
        let mut config = NodeConfig::new(number, members(self.founder_count().max(number + 1)));
        config.joining = number >= self.founder_count();
        config.lease_reads = self.lease_reads;
        if self.backups.is_some() {
            // A restart then applies only a few of the changes again that the backups lack.
            config.engine.unsaved_size_max = 2_000;
        }
        if self.has_short_log {
            config.log.entries = 12;
            config.log.entries_max = 75;
        }
        config
    }
}

/// Returns the host name and port of a machine.
pub(super) fn name(number: u64) -> String {
    PATTERN.replace("{}", &number.to_string())
}

/// Returns the peer URL that the node of a machine publishes.
pub(super) fn peer_url(number: u64) -> String {
    format!("https://{}", name(number))
}

/// Returns the first `count` machines as a list of members.
pub(super) fn members(count: u64) -> Vec<(u64, String)> {
    (0..count).map(|number| (number, name(number))).collect()
}

pub(super) fn founder(number: u64) -> Founder {
    Founder { id: number, address: name(number) }
}

const PATTERN: &str = "kv-{}.test:7301";
