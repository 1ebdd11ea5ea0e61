//! Runs the search to a small depth, and the counterexamples of deeper ones.

use jepsen_tests::search::{Scope, explore};

#[test]
fn each_single_command_is_safe_and_has_a_way_out() {
    let found = explore(Scope::Folder, 1);
    assert!(found.counterexamples.is_empty(), "{:#?}", found.counterexamples);
    assert!(found.state_count > 5, "{found:?}");
}
