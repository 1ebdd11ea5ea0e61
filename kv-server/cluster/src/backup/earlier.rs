//! Backups of earlier clusters at the target. They show that empty nodes have lost their data, and are not new.

use std::io;

use super::Backups;

impl Backups {
    /// Returns why this empty node must not bootstrap a cluster, if the target has any backups. Only their directories are
    /// listed, so backups with another key count too.
    ///
    /// # Errors
    /// Fails if the target does. It may have backups then.
    pub(crate) async fn objection_to_bootstrap(&self) -> io::Result<Option<String>> {
        let series = match self.archive.series().await {
            // A file in the place of the directory has no backups. The uploader reports it.
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Vec::new(),
            listed => listed?,
        };
        let target = &self.archive;
        Ok(match series.as_slice() {
            [] => None,
            [only] => Some(format!("is empty, but {target} has backups of cluster {only}")),
            _ => Some(format!("is empty, but {target} has backups of several clusters")),
        })
    }
}
