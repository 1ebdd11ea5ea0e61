//! Helpers that the targets `it` and `slow` share.

#![allow(dead_code, reason = "each target uses a part")]

pub(crate) mod health;
pub(crate) mod run;
