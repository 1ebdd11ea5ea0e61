//! Sessions and index, built from the rows of a saved state or of a snapshot.

use std::io;

use bytes::Bytes;

use crate::state::head::StateHead;
use crate::state::mvcc::EngineConfig;
use crate::state::mvcc::rows::row::{CLASS_SESSION, CLASS_VERSION, Row, damaged};
use crate::state::mvcc::versions::loader::Loader;
use crate::state::session::Sessions;

/// Sessions and index of the rows that were read so far.
pub(super) struct Loading {
    pub(super) sessions: Sessions,
    pub(super) versions: Loader,
}

impl Loading {
    pub(super) fn new(head: &StateHead, config: &EngineConfig, index_size_max: usize) -> Self {
        let timeline = head.timeline.unwrap_or_default();
        Self {
            sessions: Sessions::default(),
            versions: Loader::new(&timeline, config.values_size_max(), index_size_max),
        }
    }

    /// Adds a row with its `hash`. Rows must be added in the order of their keys.
    pub(super) fn add(&mut self, key: &[u8], row: &Row, value: &Bytes, hash: u128) -> io::Result<()> {
        match key {
            [CLASS_SESSION, name @ ..] => {
                self.sessions.load_row(name, value).map_err(|what| damaged(key, what))
            }
            [CLASS_VERSION, ..] => self.versions.add(key, value, row, hash),
            _ => Ok(()),
        }
    }
}
