//! Histories of operations, and their checkers.

pub mod checker;
pub mod history;
