//! Guidance on the command line: the overview in `--help`, and tips for words that were meant differently.

mod guesses;
pub(super) mod mistakes;
pub(super) mod overview;
pub(super) mod patterns;
mod spelling;
#[cfg(test)]
mod tests;
mod words;
