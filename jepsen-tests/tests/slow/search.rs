//! Runs the search to a small depth, and the counterexamples of deeper ones.

use jepsen_tests::search::{Scope, Step, explore, replay};

#[test]
fn all_sequences_of_two_commands_are_safe_and_have_a_way_out() {
    let found = explore(Scope::Folder, 2);
    assert!(found.counterexamples.is_empty(), "{:#?}", found.counterexamples);
    assert!(found.state_count > 50, "{found:?}");
}

#[test]
fn earlier_counterexamples_pass() {
    for (scope, steps) in [
        (Scope::Folder, "restore-member:0 run:0 touch-member:0"),
        (Scope::Folder, "restore-member:0 start:0 put-member-back:0"),
        (Scope::Folder, "restore-member:0 start:0 recover:0"),
        (Scope::Folder, "set-aside:0 start:0 recover:0"),
        (Scope::Folder, "set-aside:0 restore-fails:0 start:0 delete-member:0"),
        (Scope::Power, "set-aside:0 restore:0:10 delete-member:0"),
        (Scope::Survivor, "start:1 start:2 kill:0"),
        (Scope::Survivor, "start:1 start:2 wipe:0"),
        (Scope::Survivor, "start:1 start:2 put-image:0"),
        (Scope::Survivor, "start:3 wipe:0"),
        (Scope::Survivor, "kill:0 start:1 start:2"),
        (Scope::Quorum, "put-image:0"),
        (Scope::Quorum, "kill:1 force:0"),
        (Scope::Quorum, "force:3 put-image:1"),
        (Scope::Cluster, "force-behind-firewall:0:8"),
    ] {
        let parsed: Vec<Step> = steps.split(' ').map(|step| step.parse().unwrap()).collect();
        replay(scope, &parsed).unwrap_or_else(|found| panic!("{steps}: {found:#?}"));
    }
}
