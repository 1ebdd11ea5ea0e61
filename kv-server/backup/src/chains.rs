//! Pieces in a target, and the chains and histories that they form. Nothing here uploads or deletes.

pub(crate) mod artifact;
pub(crate) mod catalogue;
pub(crate) mod clock;
pub(crate) mod descent;
pub(crate) mod fork;
mod runs;
