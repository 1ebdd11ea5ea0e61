//! The loop over seeds.

use std::{env, thread};

/// Variable that selects one seed.
const VARIABLE: &str = "SEED";

/// Runs `test` for each seed, or only for that in the variable `SEED`. If it panics, this prints the seed, and the command
/// that replays it.
///
/// # Panics
/// Panics if `test` does, or if `SEED` is no number.
pub fn for_seeds(seeds: impl IntoIterator<Item = u64>, mut test: impl FnMut(u64)) {
    let seeds: Vec<u64> = match env::var(VARIABLE) {
        Ok(text) => {
            vec![text.parse().unwrap_or_else(|_| panic!("{VARIABLE} must be a number, not `{text}`"))]
        }
        Err(_) => seeds.into_iter().collect(),
    };
    for seed in seeds {
        let _replay = Replay(seed);
        test(seed);
    }
}

/// Prints the command for its seed if a panic drops it.
struct Replay(u64);

impl Drop for Replay {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let Self(seed) = self;
        // The program is named, and not Cargo's command, because a test does not know its target, profile or features.
        let program = env::current_exe().unwrap_or_default();
        let thread = thread::current();
        let filter = thread.name().filter(|name| *name != "main").map(|name| format!(" --exact {name}"));
        eprintln!(
            "\nSeed {seed} has failed. To replay it, set {VARIABLE}={seed} for `cargo test`, or run:\n    \
             {VARIABLE}={seed} '{}'{}",
            program.display(),
            filter.unwrap_or_default()
        );
    }
}
