//! Internal to kv-server: the encrypted pieces of a backup, their catalogue, and where they are kept.
//!
//! A *piece* is a full snapshot or a segment of changes. Both are a sequence of [`Record`]s, cut into parts, and each
//! part is one object that never changes. The names of the objects say what they hold, so the listing of a
//! [`Target`] is the [`Catalogue`]. A *chain* is a full snapshot with the segments that continue it.
//!
//! Pieces hold only committed changes, under their places in the cluster's log. So any two uploaders of a cluster
//! agree, and a reader skips what overlaps. Those of a copied cluster do not. Each piece therefore names its [`Origin`], by
//! which [`histories`] keeps them apart.
//!
//! This crate knows neither nodes nor their storage. docs/internals/formats.md describes the format for operators.

mod archive;
mod catalogue;
mod choice;
mod clock;
mod descent;
mod error;
mod fork;
mod hold;
mod name;
mod notice;
mod origin;
mod piece;
pub mod plant;
mod proof;
mod reader;
mod record;
mod retention;
mod scrub;
mod seal;
mod target;
#[cfg(test)]
mod tests;
mod writer;

pub use archive::Archive;
pub use catalogue::{Catalogue, Chain, Until};
pub use choice::choose;
pub use descent::{Ancestors, histories};
pub use error::Error;
pub use fork::find_fork;
pub use hold::holding;
pub use name::{Kind, Position, Series, hour_of};
pub use notice::Notice;
pub use origin::{Beginning, Origin};
pub use piece::Piece;
pub use proof::{Proof, prove, prove_and_report};
pub use reader::{Batch, Reached, Reader};
pub use record::{KeyVersion, Record};
pub use retention::{Keep, Pruned, Pruner};
pub use scrub::{Scrubbed, Scrubber};
pub use seal::Keys;
pub use target::{Folder, Listing, Memory, OBJECT_SIZE_MAX, Object, Reply, Target};
pub use writer::{Heading, PieceWriter};
