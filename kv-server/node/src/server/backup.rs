//! Start of the backups of a node.

use std::sync::Arc;

use kv_backup::{Archive, Keep, Keys, Target};

use super::Server;
use crate::backup::{Backups, Schedule};

impl Server {
    /// Sets up the backups, which work once the caller [runs](Backups::run) them. Call this once, before anything is
    /// awaited after the start.
    #[doc(hidden)]
    pub fn back_up(
        &self,
        target: Arc<dyn Target>,
        keys: Keys,
        schedule: Schedule,
        keep: Keep,
    ) -> Arc<Backups> {
        let budget = Arc::clone(&self.service.memory);
        let limits = budget.backup_limits();
        let archive = Archive::new(self.runtime.clone(), target, keys)
            .reading_ahead(limits.read_ahead)
            .listing_at_most(limits.segment_count)
            .charging(move |size| Arc::new(budget.charge_backups(size)));
        let new = || {
            Arc::new(Backups::new(
                self.runtime.clone(),
                self.node.clone(),
                self.peer.clone(),
                archive,
                schedule,
                keep,
                limits,
            ))
        };
        Arc::clone(self.service.backups.get_or_init(new))
    }

    /// Returns the backups, if they are set up.
    #[doc(hidden)]
    pub fn backups(&self) -> Option<&Arc<Backups>> {
        self.service.backups.get()
    }
}
