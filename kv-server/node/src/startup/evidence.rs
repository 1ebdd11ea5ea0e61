//! A file outside the data directory which shows that the node has been a member of a cluster. An empty data directory then
//! means that a volume is missing, and not that the node is new.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::folder::Volume;
use crate::folder::real::Directory;

/// Evidence of one node. Its file has the id of the node's last cluster. Cheap to clone.
#[derive(Clone)]
pub struct Evidence {
    directory: Arc<dyn Volume>,
    /// Name of the file. Several nodes can share a directory.
    name: String,
    /// Path of the file, for messages.
    pub(super) path: String,
}

impl Evidence {
    /// Returns the evidence of the node with this number. The directory need not exist.
    pub fn new(directory: &Path, number: u64) -> Self {
        let name = format!("node-{number}");
        let path = directory.join(&name).display().to_string();
        Self { directory: Arc::new(Directory::at(directory)), name, path }
    }

    /// Returns why this node must not bootstrap a cluster if it is empty. A file that cannot be read counts too.
    pub(super) fn objection(&self) -> Option<String> {
        let path = &self.path;
        match self.directory.read(&self.name) {
            Ok(None) => None,
            Ok(Some(text)) => Some(match u128::from_str_radix(text.trim(), 16) {
                Ok(cluster) => format!("is empty, but was a member of cluster {cluster:032x} (see {path})"),
                Err(_) => format!("is empty, but was a member of a cluster (see {path})"),
            }),
            Err(error) => Some(format!("is empty, and cannot read {path} ({})", error.kind())),
        }
    }

    /// Records durably that the node is a member of `cluster`.
    pub(super) fn record(&self, cluster: u128) -> io::Result<()> {
        let text = format!("{cluster:032x}\n");
        if self.directory.read(&self.name).is_ok_and(|found| found.as_ref() == Some(&text)) {
            return Ok(());
        }
        self.directory.write(&self.name, &text)
    }
}
