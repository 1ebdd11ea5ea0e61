//! Following a source, which is etcd or another cluster of this store, and being one.
//!
//! The state is replicated (`machine::follow`), so any leader continues where the last one has stopped. The
//! parts, each of which uses only earlier ones:
//! - the source: `cluster` is the client for a cluster of this store and its other end, and `link` chooses a client
//! - the other `members` of this cluster, and the `vault` that shares the key of the source's secrets with them
//! - what this node knows of the source (`gauge`, `vigil`), its `permit` to fence, and the `Follow` of a node with its reads
//!   (`standby`)
//! - comparison of keys (`difference`), and an operator's checks (`inspect`)
//! - the leader's `work`: a `copy` and its `continuity`, the `stream` of revisions, `upkeep` of leases and users, the `switch`,
//!   and the fence of an `old_site`
//! - the task that runs it (`runner`), and an operator's `orders`

pub(crate) mod cluster;
mod difference;
mod gauge;
mod inspect;
mod leader;
mod link;
pub(crate) mod members;
mod orders;
mod permit;
mod room;
mod runner;
mod standby;
mod vault;
mod vigil;

pub(crate) use self::inspect::inspect;
pub use self::link::Outside;
pub(crate) use self::orders::order;
pub(crate) use self::runner::start_if_due;
pub(crate) use self::standby::{Follow, fenced, refusal};
