//! Bugs that can be planted in the state machine ([`rpc_core::plant`]). Each changes one line.

#![expect(missing_docs, reason = "each bug has its description")]

use rpc_core::plant::Bug;

pub const BOUND_BEFORE_SUM: Bug =
    Bug::new("bound-before-sum", "the bounds of an increment are checked against the old value");
pub const FENCE_RAISED_AGAIN: Bug =
    Bug::new("fence-raised-again", "a standby that returns raises the fence that an operator has lifted");
pub const FOLLOWER_SERVES_MIXTURE: Bug =
    Bug::new("follower-serves-mixture", "a standby answers reads while it installs a new copy");
pub const FOLLOWER_DROPS_LEASE: Bug =
    Bug::new("follower-drops-lease", "a standby applies a put without the lease of its key");
pub const STANDBY_ENDS_LEASES: Bug =
    Bug::new("standby-ends-leases", "a standby or a fenced cluster ends leases by its own clock");
pub const FENCE_ONLY_AT_THE_DOOR: Bug =
    Bug::new("fence-only-at-the-door", "a write that was admitted before the fence is applied after it");
pub const SWITCH_BEFORE_CAUGHT_UP: Bug =
    Bug::new("switch-before-caught-up", "a switch does not wait for the last revisions of the fenced source");
pub const SWITCH_SHORTENS_LEASES: Bug =
    Bug::new("switch-shortens-leases", "after a switch, a lease counts from the time when it was copied");
pub const SWITCH_REPEATS_LEASE_IDS: Bug =
    Bug::new("switch-repeats-lease-ids", "after a switch, a lease gets an id that the source has given");
pub const FORCE_SKIPS_NOTHING: Bug =
    Bug::new("force-skips-nothing", "a forced switch continues with the next revision");
pub const KEPT_LEASE_DROPPED: Bug =
    Bug::new("kept-lease-dropped", "a put that should keep the lease of its key takes the key off it");
pub const LEASE_LEAVES_KEY: Bug = Bug::new("lease-leaves-key", "the first key of a lease outlives it");
