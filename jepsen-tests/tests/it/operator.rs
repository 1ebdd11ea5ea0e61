//! Runs the simulated operator.

use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;

/// Runs a seed, and checks that its story still has the events for which it was chosen.
fn passes_with(seed: u64, events: &[&str]) {
    let simulated = Simulation { workload: Some(Workload::Operator), ..Simulation::new(seed) }.run(None);
    let conclusion = simulated.conclude();
    assert!(conclusion.is_passed(), "{conclusion}");
    let story: Vec<_> = simulated.history().nemeses.iter().filter_map(|it| it.value.as_deref()).collect();
    for event in events {
        assert!(story.iter().any(|line| line.contains(event)), "no `{event}` in {story:#?}");
    }
}

#[test]
fn a_clone_that_starts_together_with_its_original_does_not_stay() {
    passes_with(44, &["is a copy of the folder"]);
}

#[test]
fn images_that_repeat_a_term_are_noticed_by_an_entry_that_was_not_known_to_be_committed() {
    passes_with(191, &["older copies of folders were put back"]);
}

#[test]
fn an_interrupted_replacement_asks_to_be_finished() {
    passes_with(19, &["has not yet replaced node"]);
}

#[test]
fn a_replacement_that_ends_right_after_the_new_id_asks_to_be_finished() {
    passes_with(75, &["style: Sized", "has no data, and its replacement"]);
}

#[test]
fn a_node_whose_size_is_outdated_finds_the_cluster_that_has_begun_to_replace_it() {
    passes_with(418, &["style: Sized(1)", "has no data, and its replacement"]);
}

#[test]
fn a_superseded_member_that_lists_only_itself_founds_nothing_once_it_is_set_aside() {
    passes_with(449, &["style: Grown", "a restore has replaced", "sets the folder of 0 aside"]);
}

#[test]
fn a_restore_that_waits_for_a_choice_reaches_an_emptied_member_before_that_founds() {
    passes_with(2893, &["style: Grown", "restored from different states", "sets the folder of 0 aside"]);
}

#[test]
fn an_import_that_is_interrupted_after_its_record_begins_again() {
    passes_with(53, &["restores member/ everywhere", r#""ETCD-TAKEOVER", "UNFINISHED""#]);
}

#[test]
fn a_set_aside_that_is_interrupted_and_repeated_does_not_choose_the_files_of_etcd() {
    passes_with(1669, &["swaps etcd", "recovers the folder of 1", "in a command at 1"]);
}

#[test]
fn the_retention_keeps_the_snapshot_that_has_replaced_a_damaged_segment() {
    passes_with(91, &["the target damages", "restores Revision"]);
}

#[test]
fn a_restore_notices_a_clock_that_went_back_right_after_a_snapshot() {
    passes_with(1631, &["is -86400000 ms off"]);
}

#[test]
fn followers_verify_the_series_of_the_leader_though_an_old_copy_has_begun_a_newer_one() {
    passes_with(1970, &["an older copy that has served apart", "the target "]);
}

#[test]
fn both_sides_of_a_fork_restore_though_a_snapshot_has_overtaken_the_segments() {
    passes_with(6, &["starts a copy of the cluster", "restores Revision"]);
}
