//! Bugs that can be planted in the backups ([`rpc_core::plant`]). Each changes one line.

use rpc_core::plant::Bug;

/// Bugs that the simulated operator finds.
pub const BUGS: [Bug; 5] = [HISTORIES_JOINED, CLOCKS_TRUSTED, LACK_IGNORED, HOLD_IGNORED, DAMAGE_UNNOTICED];

pub(crate) const HISTORIES_JOINED: Bug =
    Bug::new("histories-joined", "a restore takes the pieces of a cluster and of its copy for one history");
pub(crate) const CLOCKS_TRUSTED: Bug = Bug::new("clocks-trusted", "a restore to a time trusts every clock");
pub(crate) const LACK_IGNORED: Bug =
    Bug::new("lack-ignored", "a folder that is not shared passes for the latest backup");
pub(crate) const HOLD_IGNORED: Bug = Bug::new("hold-ignored", "retention removes what a restore is reading");
pub(crate) const DAMAGE_UNNOTICED: Bug =
    Bug::new("damage-unnoticed", "a piece that was verified once is never read again");
