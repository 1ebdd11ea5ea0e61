//! Reads that never wait for the disk on the thread of their caller, or under the lock of the state.
//!
//! The function that such a read is given may be called several times. In all calls but the last, it may get empty values in
//! the place of those on the disk. So it must have no effect, and must take sizes from the versions.

use std::io;

use bytes::Bytes;
use rpc_core::runtime::Instant;

use super::Node;
use crate::machine::{StateMachine, VersionsRead};
use crate::mvcc::{Applied, Pin, PinError};
use crate::outcome::{Consistency, Read, ReadError};

impl<S: StateMachine> Node<S> {
    /// As [`Node::read_versions`].
    ///
    /// # Errors
    /// As [`Node::read`].
    pub async fn load_versions<T: Send>(
        &self,
        consistency: Consistency,
        deadline: Instant,
        mut read: impl FnMut(&dyn VersionsRead) -> io::Result<T> + Send,
    ) -> Result<Read<T>, ReadError> {
        let torn = self.prepare_read(consistency, deadline).await?;
        let read = self.lifecycle.engine.load(None, |rows, applied: &Applied| Ok((read(rows)?, *applied)));
        let read =
            self.lifecycle.runtime.timeout_at(deadline, read).await.map_err(|_| ReadError::Deadline)?;
        let (value, applied) = read.map_err(|error| ReadError::Disk(disk_error(error)))?;
        Ok(self.finish_read(consistency, value, torn.unwrap_or(applied)))
    }

    /// As [`Node::look`].
    ///
    /// # Errors
    /// Fails if `read` does. If a row on the disk is damaged, it waits for the repair.
    pub async fn load<T>(&self, mut read: impl FnMut(&dyn VersionsRead) -> io::Result<T>) -> io::Result<T> {
        self.lifecycle.engine.load(None, |rows, _| read(rows)).await.map_err(disk_error)
    }

    /// As [`Node::read_pinned`].
    ///
    /// # Errors
    /// As [`Node::read_pinned`].
    pub async fn load_pinned<T>(
        &self,
        pin: &Pin,
        mut read: impl FnMut(&dyn VersionsRead) -> io::Result<T>,
    ) -> Result<T, PinError> {
        self.lifecycle.engine.load(Some(pin), |rows, _| read(rows)).await
    }

    /// As [`Node::read_backup`].
    ///
    /// # Errors
    /// As [`Node::read_backup`].
    pub async fn load_backup(&self, name: String, offset: u64, length: usize) -> io::Result<Bytes> {
        self.lifecycle.engine.load_snapshot_part(name, offset, length).await
    }

    /// Sets the memory in bytes for the values that these reads have loaded last. Default: 32 MiB.
    pub fn limit_cache(&self, size_max: usize) {
        self.lifecycle.engine.limit_cache(size_max);
    }
}

/// Returns the error of a read without a pin.
fn disk_error(error: PinError) -> io::Error {
    let PinError::Disk(error) = error else { unreachable!("only a pin can be lost") };
    error
}
