//! Commands for many keys at once, and their file formats. They know nothing of users or members.

mod bulk;
pub(super) mod export;
mod formats;
pub(super) mod import;
mod leased;
pub(super) mod revert;
