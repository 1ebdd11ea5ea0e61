//! Reads of the history for a watch, which continue as long as the node has its changes.

use std::io;
use std::sync::Arc;

use kv_client_protocol::api::KvError;
use raft_node::machine::VersionsRead;
use raft_node::mvcc::{Compacted, Pin, PinError};

use super::hub::Hub;
use super::pages::{self, Changed, Feed};
use crate::service::admit::admission::Client;
use crate::types::Error;
use crate::types::watch::{Page, Position};

/// Keys of a watch, with a pin of their changes.
#[derive(Clone)]
pub(crate) struct Source {
    pub(super) hub: Arc<Hub>,
    pub(super) client: Client,
    pub(super) feed: Arc<Feed>,
    pub(super) pin: Arc<Pin>,
}

impl Source {
    /// Looks at the index of a history that has all changes from a position on.
    pub(super) fn look<T>(
        &mut self,
        from: Position,
        mut look: impl FnMut(&dyn VersionsRead) -> T,
    ) -> Result<T, Error> {
        let mut look = |rows: &dyn VersionsRead| Ok(check_kept(rows, from).map(|()| look(rows)));
        let mut found = self.hub.node.read_pinned(&self.pin, &mut look);
        if let Err(PinError::Lost { .. }) = found {
            self.pin_again(from)?;
            found = self.hub.node.read_pinned(&self.pin, &mut look);
        }
        found.map_err(pin_error)?
    }

    /// Converts the changes of a page, when it is the client's turn. `read` may be called several times.
    pub(crate) async fn load<T>(
        &mut self,
        page: &Page,
        read: impl Fn(&dyn VersionsRead, Vec<Changed>) -> io::Result<T>,
    ) -> Result<T, Error> {
        let _turn = self.hub.admission.enter_for_changes(self.client, page.size).await;
        let feed = Arc::clone(&self.feed);
        let load = |rows: &dyn VersionsRead| match check_kept(rows, page.from) {
            Ok(()) => read(rows, pages::find(rows, &feed, page)).map(Ok),
            Err(error) => Ok(Err(error)),
        };
        let mut found = self.hub.node.load_pinned(&self.pin, load).await;
        if let Err(PinError::Lost { .. }) = found {
            drop(found);
            self.pin_again(page.from)?;
            found = self.hub.node.load_pinned(&self.pin, load).await;
        }
        found.map_err(pin_error)?
    }

    /// Watches share pins, so the one that is lost may have been for earlier changes.
    fn pin_again(&mut self, from: Position) -> Result<(), Error> {
        let pin = self.hub.node.pin_at(from.revision_before());
        self.pin = Arc::new(pin.map_err(|Compacted { begin }| compacted(begin))?);
        Ok(())
    }
}

/// Checks that the history has all changes from a position on. A restored cluster has skipped some revisions.
pub(super) fn check_kept(rows: &dyn VersionsRead, from: Position) -> Result<(), Error> {
    let kept = rows.next_kept(from.revision_before());
    if kept == from.revision_before() { Ok(()) } else { Err(compacted(kept)) }
}

/// Returns the error of a watch whose changes are known only after this revision.
pub(super) fn compacted(after: u64) -> Error {
    KvError::Compacted { after }.into()
}

fn pin_error(error: PinError) -> Error {
    match error {
        PinError::Lost { oldest } => compacted(oldest),
        PinError::Disk(error) => Error::disk(error),
    }
}
