//! Internal to kv-server: the encrypted pieces of a backup, their catalogue, and where they are kept.
//!
//! A *piece* is a full snapshot or a segment of changes. Both are a sequence of [`Record`](kv_server_machine::record::Record)s, cut into parts, and each
//! part is one object that never changes. The names of the objects say what they hold, so the listing of a
//! [`Target`] is the [`Catalogue`]. A *chain* is a full snapshot with the segments that continue it.
//!
//! Pieces hold only committed changes, under their places in the cluster's log. So any two uploaders of a cluster
//! agree, and a reader skips what overlaps. Those of a copied cluster do not. Each piece therefore names its [`Origin`], by
//! which [`histories`] keeps them apart.
//!
//! This crate knows neither nodes nor their storage. kv-server/design/formats.md describes the format for operators.

mod archive;
mod chains;
mod error;
mod format;
mod hold;
mod notice;
pub mod plant;
mod proof;
mod reader;
mod retention;
mod scrub;
mod target;
#[cfg(test)]
mod tests;
mod writer;

pub use archive::{Archive, MemoryCharge};
pub use chains::artifact::Artifact;
pub use chains::catalogue::{Catalogue, Chain, Until};
pub use chains::descent::{Ancestors, histories};
pub use chains::fork::find_fork;
pub use error::Error;
pub use format::name::{Kind, Position, Series, hour_of};
pub use format::origin::{Beginning, Origin};
pub use format::seal::Keys;
pub use hold::holding;
pub use notice::Notice;
pub use proof::{Proof, prove, prove_and_report};
pub use reader::{Batch, Reached, Reader};
pub use retention::{Keep, Pruned, Pruner};
pub use scrub::{Scrubbed, Scrubber};
pub use target::{Folder, Listing, Memory, OBJECT_SIZE_MAX, Object, Reply, Target};
pub use writer::{ArtifactWriter, Heading};
