//! The command line: words that begin with a hyphen, error messages, and the overview in `--help`.

pub(super) mod hyphens;
pub(super) mod mistakes;
pub(super) mod overview;
pub(super) mod patterns;
#[cfg(test)]
mod tests;
