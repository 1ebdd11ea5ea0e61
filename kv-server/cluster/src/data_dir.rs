//! The data directory of a node, before its storage is opened. The binary and the simulation both run this.
//!
//! **A node never serves a state that is older or emptier than one it can see, unless an operator allows that for
//! this start.** A file that an earlier start has left is evidence, but does not count as permission.
//!
//! `state` reads a [`Volume`] into one [`DataDirState`], `decision` turns that and the [`Orders`] into a [`Step`], and
//! [`DataDir`] takes the step. Each change is durable before the next one begins, so a power cut or a full disk leaves a
//! state that the next decision recognizes. [`names`] has all file names. Nothing here knows peers, flags or output.

mod aside;
mod commands;
mod decision;
mod error;
mod etcd_members;
mod mark;
pub mod names;
pub mod real;
mod rebuilds;
mod records;
mod seal;
mod start;
mod start_over;
mod state;
#[cfg(test)]
mod tests;
mod volume;

use std::sync::Arc;

pub use kv_etcd_file::folder::Member as EtcdMember;

pub use self::commands::{SetAside, WayBack};
pub use self::decision::{Force, Orders, Refusal, Standing, Step};
pub use self::error::DataDirError;
pub use self::etcd_members::EtcdMembers;
pub use self::records::{EtcdMembership, Record};
pub use self::start::{Import, Plan};
pub use self::start_over::Occupant;
pub use self::state::DataDirState;
pub use self::volume::{DiskSpace, Volume};

/// Data directory of one node. Cheap to clone.
#[derive(Clone)]
pub struct DataDir {
    volume: Arc<dyn Volume>,
}

impl DataDir {
    /// Creates a handle. The directory need not exist.
    pub fn new(volume: impl Volume + 'static) -> Self {
        Self { volume: Arc::new(volume) }
    }

    /// Returns the name that the data gets when it is set aside next.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn next_aside(&self) -> Result<String, DataDirError> {
        Ok(aside::next_name(&*self.volume)?)
    }

    /// Reads the directory, and changes nothing.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn state(&self) -> Result<DataDirState, DataDirError> {
        Ok(DataDirState::read(&*self.volume)?)
    }
}
