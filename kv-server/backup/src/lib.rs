//! Internal to kv-server: the encrypted pieces of a backup, their catalogue, and where they are kept.
//!
//! A *piece* is a full snapshot or a segment of changes. Both are a sequence of [`Record`]s, cut into parts, and each
//! part is one object that never changes. The names of the objects say what they hold, so the listing of a
//! [`Target`] is the [`Catalogue`]. A *chain* is a full snapshot with the segments that continue it.
//!
//! Pieces hold only committed changes, under their places in the cluster's log. So any two uploaders of a cluster
//! agree, and a reader skips what overlaps. Those of a copied cluster do not, which [`find_fork`] shows.
//!
//! This crate knows neither nodes nor their storage. docs/BACKUPS.md describes the format for operators.

mod archive;
mod catalogue;
mod clock;
mod error;
mod fork;
mod name;
mod proof;
mod reader;
mod record;
mod retention;
mod seal;
mod target;
#[cfg(test)]
mod tests;
mod writer;

pub use archive::Archive;
pub use catalogue::{Catalogue, Chain, Piece, Until};
pub use error::Error;
pub use fork::find_fork;
pub use name::{Kind, Position, Series};
pub use proof::{Proof, choose, prove};
pub use reader::{Batch, Reached, Reader};
pub use record::{KeyVersion, Record};
pub use retention::{Keep, prune};
pub use seal::Keys;
pub use target::{Folder, Listing, Memory, OBJECT_SIZE_MAX, Object, Reply, Target};
pub use writer::PieceWriter;
