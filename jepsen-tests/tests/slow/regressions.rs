//! Runs the seeds that failed once, with their plans. None may fail again. Clusters of more than three nodes
//! belong to the full sweep.

use std::path::Path;

use jepsen_tests::runner::Conclusion;
use jepsen_tests::simulation::Regression;
use rpc_core::sim::sweep;

#[test]
fn what_was_fixed_stays_fixed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let mut files: Vec<_> = std::fs::read_dir(&folder)
        .expect("the folder is there")
        .map(|entry| entry.expect("an entry can be read").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "what was found once is kept");
    for path in files {
        let regression =
            Regression::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        if regression.nodes > sweep::pick(3, u64::MAX) {
            continue;
        }
        let simulated = regression.simulation().run(None);
        // With few faults a plan may not meet the usual requirements, but it must not fail.
        if let Conclusion::Failed(why) = simulated.conclude() {
            panic!("{} ({}): {why}", path.display(), regression.found);
        }
    }
}
