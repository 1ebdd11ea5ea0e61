//! Commands for many keys at once, and their file formats. They know nothing of users or members.

mod bulk;
mod change;
pub(super) mod copy;
pub(super) mod export;
mod formats;
pub(super) mod import;
mod leased;
mod lookup;
pub(super) mod revert;
