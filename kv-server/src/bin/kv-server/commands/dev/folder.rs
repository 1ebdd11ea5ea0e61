//! Data folder of a `dev` cluster, and the settings that it was created with.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use raft_node::disk::real;

use crate::process::exit::Exit;
use crate::process::temporary::Temporary;

/// Folder with the data of all nodes. A temporary folder is removed when this process and all nodes have
/// ended.
pub(super) enum Folder {
    Kept(PathBuf),
    Temporary(Temporary),
}

impl Folder {
    pub(super) fn new(data: Option<&Path>) -> Result<Self, Exit> {
        let Some(data) = data else {
            let error = |error| Exit::Folder { folder: std::env::temp_dir(), error };
            return Temporary::make().map(Self::Temporary).map_err(error);
        };
        let error = |error| Exit::Folder { folder: data.to_owned(), error };
        fs::create_dir_all(data).map_err(error)?;
        // The printed commands must work in any folder.
        data.canonicalize().map(Self::Kept).map_err(error)
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::Kept(path) => path,
            Self::Temporary(folder) => folder.path(),
        }
    }

    pub(super) fn is_temporary(&self) -> bool {
        matches!(self, Self::Temporary(_))
    }

    /// Refuses to create new nodes on a disk without the space for all of them. Each node checks this only
    /// for itself, and they start at the same time.
    pub(super) fn check_space(&self, nodes: usize) -> Result<(), Exit> {
        let folder = self.path();
        let new = (1..=nodes).filter(|id| !folder.join(format!("node{id}")).exists()).count();
        let error = |error| Exit::Folder { folder: folder.to_owned(), error };
        let (free, needed) = real::space_for_new(folder, new as u64).map_err(error)?;
        if new == 0 || free >= needed {
            return Ok(());
        }
        let (free, needed) = (free / MIB, needed.div_ceil(MIB));
        let problem = format!("{new} new nodes need {needed} MiB of free space, and there are {free} MiB");
        Err(error(io::Error::other(problem)))
    }

    /// Returns the first port and the number of nodes that the folder was created with. Stores `port` and
    /// `nodes` in a new folder.
    pub(super) fn made_with(&self, port: u16, nodes: usize) -> Result<(u16, usize), Exit> {
        let file = self.path().join("dev.toml");
        let error = |error| Exit::File { file: file.clone(), error };
        match fs::read_to_string(&file) {
            Ok(text) => {
                let table: toml::Table = text.parse().unwrap_or_default();
                let number = |key: &str| table.get(key).and_then(toml::Value::as_integer);
                let made_port = number("port").and_then(|port| port.try_into().ok());
                let made_nodes = number("nodes").and_then(|nodes| nodes.try_into().ok());
                Ok((made_port.unwrap_or(port), made_nodes.unwrap_or(nodes)))
            }
            Err(missing) if missing.kind() == io::ErrorKind::NotFound => {
                fs::write(&file, format!("port = {port}\nnodes = {nodes}\n")).map_err(error)?;
                Ok((port, nodes))
            }
            Err(other) => Err(error(other)),
        }
    }
}

const MIB: u64 = 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_do_not_fit_on_the_disk_together_are_refused() {
        let data = tempfile::tempdir().unwrap();
        let folder = Folder::Kept(data.path().to_owned());
        folder.check_space(0).unwrap();
        let refused = folder.check_space(100_000).unwrap_err().to_string();
        assert!(refused.contains("100000 new nodes need "), "{refused}");
    }
}
