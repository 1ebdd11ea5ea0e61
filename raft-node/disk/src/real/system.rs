//! Files, locks and space of the operating system, and the seams at which a simulation replaces them. It knows no row.

pub(super) mod bad_blocks;
pub(super) mod ballast;
pub(super) mod directory;
pub(super) mod error;
pub(super) mod folder;
pub(super) mod lock;
pub(super) mod os;
pub(super) mod platform;
pub(crate) mod seams;
pub(super) mod sizes;
