//! Keys of a node at a revision, in a form that can be compared.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv_server::server::Server;
use raft_node::machine::Version;

/// Rows of all keys, ascending, with their versions and values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Keys(Vec<(Bytes, Version, Bytes)>);

impl Keys {
    /// Reads the keys at a revision; `None` if the history does not have it.
    pub(super) fn at(server: &Server, revision: u64) -> Option<Self> {
        server.node().look(|rows, _| {
            if revision > rows.span().newest || rows.next_kept(revision) != revision {
                return None;
            }
            let mut versions = Vec::new();
            rows.each_row(&[], None, revision, &mut |row, version| {
                versions.push((Bytes::copy_from_slice(row), *version));
                ControlFlow::Continue(())
            });
            let with_value = |(row, version): (Bytes, Version)| {
                let value = rows.version_value(&row, &version).ok()?;
                Some((row, version, value))
            };
            versions.into_iter().map(with_value).collect::<Option<_>>().map(Self)
        })
    }

    /// Reads the newest keys.
    pub(super) fn newest(server: &Server) -> Result<Self, String> {
        Self::at(server, revision(server)).ok_or_else(|| "a node cannot read its keys".to_owned())
    }

    /// Returns the rest of each key that has a prefix.
    pub(super) fn below(&self, prefix: &str) -> Vec<String> {
        // A row has one byte before its key.
        let rests = self.0.iter().filter_map(|(row, ..)| row[1..].strip_prefix(prefix.as_bytes()));
        rests.map(|rest| String::from_utf8_lossy(rest).into_owned()).collect()
    }

    /// Returns the leases of the keys.
    pub(super) fn leases(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(_, version, _)| version.tag).filter(|lease| *lease != 0)
    }

    /// Describes the first difference.
    pub(super) fn difference(&self, other: &Self) -> String {
        let mut all = self.0.iter().chain(&other.0);
        let differing = all.find(|it| !self.0.contains(it) || !other.0.contains(it));
        differing.map_or_else(String::new, |(row, version, _)| {
            format!("{:?} of revision {}", row.slice(1..), version.revision)
        })
    }
}

/// Returns the revision that a node has applied.
pub(super) fn revision(server: &Server) -> u64 {
    server.node().look(|rows, _| rows.span().newest)
}
