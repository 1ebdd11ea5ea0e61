//! A file outside the data directory which shows the clusters that the node has been a member of. An empty data directory then
//! means that a volume is missing, and one with an earlier cluster that an outdated volume is back.
//!
//! ```text
//! CLUSTER DIRECTORY      a line for each cluster, the latest last: its id in hexadecimal, and the node's data directory
//! ```

use std::io;
use std::path::{self, Path};
use std::sync::Arc;

use crate::data_dir::Volume;
use crate::data_dir::real::Directory;

/// Maximum number of lines. The oldest are dropped.
const LINES_MAX: usize = 32;

/// Evidence of one node. Cheap to clone.
#[derive(Clone)]
pub struct Evidence {
    directory: Arc<dyn Volume>,
    /// Name of the file. Several nodes can share a directory.
    name: String,
    /// Path of the file, for messages.
    pub(super) path: String,
    /// Data directory, as a line names it. A trial restore may use this node's settings with another one.
    data: String,
}

impl Evidence {
    /// Returns the evidence of the node with this number and `data` directory. `directory` need not exist.
    pub fn new(directory: &Path, number: u64, data: &Path) -> Self {
        let name = format!("node-{number}");
        let path = directory.join(&name).display().to_string();
        let data = path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let data = data.display().to_string().escape_debug().to_string();
        Self { directory: Arc::new(Directory::at(directory)), name, path, data }
    }

    /// Returns why this node must not bootstrap a cluster if it is empty. A file that cannot be read counts too, and so do the
    /// lines of other data directories, because the setting may be wrong.
    pub(super) fn objection(&self) -> Option<String> {
        let path = &self.path;
        match self.directory.read(&self.name) {
            Ok(None) => None,
            Ok(Some(text)) => Some(match text.lines().filter_map(parse).next_back() {
                Some((cluster, _)) => {
                    format!("is empty, but was a member of cluster {cluster:032x} (see {path})")
                }
                None => format!("is empty, but was a member of a cluster (see {path})"),
            }),
            Err(error) => Some(format!("is empty, and cannot read {path} ({})", error.kind())),
        }
    }

    /// Returns why the data of `cluster` must not be served, if the data directory has held another cluster since.
    pub(super) fn refusal(&self, cluster: u128) -> Option<String> {
        // Only proof stops a member, so a file that cannot be read does not.
        let text = self.directory.read(&self.name).ok()??;
        let mut own = text.lines().filter_map(parse).filter(|(_, data)| *data == self.data);
        let (latest, _) = own.next_back()?;
        let is_outdated = latest != cluster && own.any(|(earlier, _)| earlier == cluster);
        is_outdated.then(|| {
            format!(
                "{} has the data of cluster {cluster:032x}, but this node has been a member of cluster {latest:032x} since. \
                 Mount the newer volume, or run `kv-server set-aside` to give this data up. To serve it without the later \
                 writes, delete {}",
                self.data, self.path
            )
        })
    }

    /// Records durably that the node is a member of `cluster`.
    pub(super) fn record(&self, cluster: u128) -> io::Result<()> {
        let line = format!("{cluster:032x} {}", self.data);
        let text = self.directory.read(&self.name).ok().flatten().unwrap_or_default();
        let mut lines: Vec<&str> = text.lines().collect();
        if lines.last() == Some(&line.as_str()) {
            return Ok(());
        }

        lines.retain(|earlier| *earlier != line);
        lines.push(&line);
        let kept = &lines[lines.len().saturating_sub(LINES_MAX)..];
        self.directory.write(&self.name, &(kept.join("\n") + "\n"))
    }
}

/// Returns the cluster and the data directory of a line.
fn parse(line: &str) -> Option<(u128, &str)> {
    let (cluster, data) = line.split_once(' ')?;
    Some((u128::from_str_radix(cluster, 16).ok()?, data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_cluster_of_the_same_data_directory_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let live = Evidence::new(directory.path(), 1, Path::new("/var/lib/kv"));
        let drill = Evidence::new(directory.path(), 1, Path::new("/tmp/drill"));
        assert_eq!((live.objection(), live.refusal(1)), (None, None));

        live.record(1).unwrap();
        drill.record(9).unwrap();
        assert_eq!(live.refusal(1), None, "a drill does not stop the live node");
        assert_eq!(live.refusal(2), None, "restored data is new");

        live.record(2).unwrap();
        assert_eq!(live.refusal(2), None);
        assert!(live.refusal(1).unwrap().contains(&format!("{:032x} since", 2)));

        // The node has set its data aside, and has joined the first cluster again.
        live.record(1).unwrap();
        assert_eq!(live.refusal(1), None);
        assert!(live.refusal(2).is_some() && drill.objection().is_some());
    }
}
