//! Limit on the simulated work of one test, which keeps `cargo test` short without reading a clock.
//!
//! A step is one poll of a task, one timer or one datagram. The test harness gives each test a thread, so the
//! steps of all worlds on a thread count together. Only this workspace sets a limit (`.cargo/config.toml`).

use std::cell::Cell;
use std::path::Path;
use std::sync::LazyLock;

use super::sweep;

/// Environment variable with the limits, as `PREFIX=STEPS,..`. The first prefix of the package's name applies.
const VARIABLE: &str = "SIM_TEST_STEPS_MAX";

/// Limit of this process, if it has one.
static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| {
    let limit = limit_of(&std::env::var("CARGO_PKG_NAME").ok()?, &std::env::var(VARIABLE).ok()?)?;
    let is_full_sweep = sweep::pick(false, true);
    (!is_full_sweep && is_default_test(&std::env::current_exe().ok()?)).then_some(limit)
});

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

/// Counts one step of this thread.
///
/// # Panics
/// Panics if the thread runs a test of the default target, and has exceeded the limit.
pub(super) fn count() {
    let Some(limit) = *LIMIT else { return };
    let steps = STEPS.get() + 1;
    STEPS.set(steps);
    assert!(
        steps <= limit,
        "this test simulates more than {limit} steps ({VARIABLE}), which is too slow for `cargo test`. \
         Shorten its intervals or sizes with a setting or `sweep::pick`, or move it to `tests/slow`"
    );
}

fn limit_of(package: &str, limits: &str) -> Option<u64> {
    let mut limits = limits.split(',').filter_map(|limit| limit.split_once('='));
    limits.find(|(prefix, _)| package.starts_with(prefix))?.1.parse().ok()
}

/// Returns whether `program` is a test binary other than a `slow` target. Cargo runs tests from `out`, under
/// the name of their target and a hash, and all other programs from elsewhere.
fn is_default_test(program: &Path) -> bool {
    let is_test = program.parent().is_some_and(|directory| directory.ends_with("out"));
    is_test && program.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b"slow-"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::sim::World;

    #[test]
    fn a_package_has_the_first_limit_that_matches() {
        let limits = "rpc-core=200,=30";
        assert_eq!(limit_of("rpc-core-calls", limits), Some(200));
        assert_eq!(limit_of("raft-node", limits), Some(30));
    }

    #[test]
    fn only_the_default_tests_are_limited() {
        assert!(is_default_test(Path::new("target/debug/build/kv-server/0123/out/it-0123")));
        assert!(is_default_test(Path::new("target/debug/build/raft-node/0123/out/raft_node-0123")));
        assert!(!is_default_test(Path::new("target/debug/build/kv-server/0123/out/slow-0123")));
        assert!(!is_default_test(Path::new("target/debug/jepsen-tests")));
        assert!(!is_default_test(Path::new("target/debug/examples/counter")));
    }

    #[test]
    fn a_test_fails_once_its_worlds_exceed_the_limit_together() {
        let sleep_ten_times = || {
            let world = World::new(1);
            let runtime = world.observer();
            world.run(async move {
                for _ in 0..10 {
                    runtime.sleep(Duration::from_secs(1)).await;
                }
            });
        };
        // One world takes 21 steps.
        STEPS.set(LIMIT.unwrap_or(30) - 30);
        sleep_ten_times();

        let failure = std::panic::catch_unwind(sleep_ten_times).err();
        let has_advice = failure.map(|it| it.downcast::<String>().unwrap().contains("tests/slow"));
        assert_eq!(has_advice, sweep::pick(Some(true), None));
    }
}
