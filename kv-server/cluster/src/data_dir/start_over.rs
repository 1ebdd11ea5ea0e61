//! The order to start over, on its way from `kv-server start-over` to the node that runs in the directory.
//!
//! The order is a file, so it needs the rights on the data that it gives up. It is meant for the running process only: the node
//! removes the file when it takes the order, and a start drops one that it finds.

use std::io;

use super::DataDir;
use super::error::DataDirError;
use super::names::START_OVER;
use super::state::Data;

/// Node that is to get the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupant {
    /// The directory has no storage that a node could be running on.
    Missing,
    /// The node has no cluster.
    Empty,
    /// The node belongs to this cluster.
    Member(u128),
}

impl DataDir {
    /// Returns the node of this directory, whether it runs or not.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn occupant(&self) -> Result<Occupant, DataDirError> {
        Ok(match self.state()?.own {
            Data::Node(own) => own.cluster.map_or(Occupant::Empty, Occupant::Member),
            _ => Occupant::Missing,
        })
    }

    /// Leaves the order for the running node.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn order_start_over(&self) -> io::Result<()> {
        self.volume.write(START_OVER, "")
    }

    /// Removes the order. Returns whether there was one.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn take_start_over(&self) -> io::Result<bool> {
        if !self.has_start_over() {
            return Ok(false);
        }
        self.volume.remove(START_OVER)?;
        Ok(true)
    }

    /// Returns whether an order waits for the node.
    pub fn has_start_over(&self) -> bool {
        self.volume.size(START_OVER).is_some()
    }
}
