//! Start of the backups of a node.

use std::sync::Arc;

use kv_backup::{Archive, Keep, Keys, MemoryCharge, Target};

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
        // Backups matter more than clients, so a listing is refused only if it would end the process.
        let budget = Arc::clone(&self.service.memory);
        let charge =
            move |size| (!budget.is_process_full()).then(|| Arc::new(budget.charge(size)) as MemoryCharge);
        let archive = Archive::new(self.runtime.clone(), target, keys).charging(charge);
        let new = || {
            Arc::new(Backups::new(
                self.runtime.clone(),
                self.node.clone(),
                self.peer.clone(),
                archive,
                schedule,
                keep,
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
