//! Tests that take more than a second. The gate runs them: `cargo test --workspace --test slow`.

mod clones;
mod grpc;
mod health;
mod nemeses;
mod operator;
mod regressions;
mod resize;
mod run;
mod runner;
mod search;
#[path = "../support/mod.rs"]
mod support;
mod switch;
