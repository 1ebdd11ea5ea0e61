//! The decision, case by case. Node N has the address `nN`.

mod exhaustive;

use std::time::Duration;

use rpc_core::runtime::Instant;

use super::comparison::Comparison;
use super::facts::{RaftFacts, StartupSettings};
use super::report::{Report, Reports, Via};
use super::verdict::{Obstacle, Refusal, Wait};
use super::*;
use crate::bootstrap::introduction::{MemberInfo, NodeInfo};
use crate::consensus::old_copy::LogPosition;
use crate::state::contents::Contents;
use crate::storage::ancestry::{Ancestry, Inherited, Predecessor, Source};
use crate::storage::history::Relation;
use crate::storage::identity::{NodeName, Restore};

const ALL: &[u64] = &[1, 2, 3];
const OLD: u128 = 7;
const NEW: u128 = 8;

/// Fingerprint of all states, so that only their revisions tell them apart.
const CONTENTS: Contents = Contents { digest: 0, last_write: None };

fn address(number: u64) -> String {
    format!("n{number}")
}

fn empty(number: u64, list: &[u64]) -> Report {
    let listed = list.iter().filter(|other| **other != number).map(|other| address(*other)).collect();
    Report {
        number,
        name: NodeName { id: number, incarnation: number.into() },
        cluster: None,
        address: Some(address(number)),
        numbers: list.to_vec(),
        info: NodeInfo { process: number, listed, ..NodeInfo::default() },
        knows_you: None,
        calls_you: None,
        answered_at: vec![address(number)],
        heard: Instant::default(),
        first_heard: Instant::default(),
    }
}

impl Report {
    /// Makes this a member of a cluster that serves and has writes.
    fn of(mut self, cluster: u128, voters: &[u64]) -> Self {
        let name = |id: u64| NodeName { id, incarnation: cluster * 100 + u128::from(id) };
        let member_info = |id: &u64| MemberInfo {
            name: name(*id),
            member: *id,
            address: address(*id),
            votes: true,
            label: None,
        };
        self.name = name(self.number);
        self.cluster = Some(cluster);
        self.info.membership = voters.iter().map(member_info).collect();
        self.info.contents = Some(CONTENTS);
        self.info.ancestry = Some(Ancestry::founded(self.info.token.clone()));
        self.with(|info| (info.serves, info.has_writes) = (true, true))
    }

    fn restored_at(self, revision: u64) -> Self {
        let source = Some(Source { cluster: Some(OLD), revision, digest: 0 });
        let inherited = Some(Inherited { contents: CONTENTS, uncommitted_count: 0 });
        self.with(|info| info.ancestry = Some(Ancestry { source, inherited, ..Ancestry::founded(None) }))
    }

    fn in_etcd(self, change: impl FnOnce(&mut Predecessor)) -> Self {
        self.with(|info| change(info.ancestry.as_mut().unwrap().predecessor.as_mut().unwrap()))
    }

    /// Lets a restored node serve.
    fn growing(mut self) -> Self {
        self.info.is_restoring = false;
        self.info.is_growing = true;
        self.info.serves = true;
        self
    }

    fn with(mut self, change: impl FnOnce(&mut NodeInfo)) -> Self {
        change(&mut self.info);
        self
    }
}

fn old(number: u64) -> Report {
    empty(number, ALL).of(OLD, ALL)
}

fn leftover(number: u64) -> Report {
    old(number).with(|info| info.serves = false)
}

fn just_restored(number: u64, revision: u64) -> Report {
    let restored = empty(number, ALL).of(20 + u128::from(number), &[number]).restored_at(revision);
    restored.with(|info| (info.is_restoring, info.serves, info.has_writes) = (true, false, false))
}

fn decision(own: &Report, reports: &[Report]) -> Decision {
    decision_with(own, reports, |_| ())
}

fn decision_with(own: &Report, reports: &[Report], change: impl FnOnce(&mut Facts<'_>)) -> Decision {
    let members: Vec<_> = own.numbers.iter().map(|number| (*number, address(*number))).collect();
    let restored = Transit::Restored(Restore { members: members.clone(), is_contested: false });
    let listen_time = Duration::from_secs(1);
    let mut facts = Facts {
        own: own.clone(),
        transit: own.info.is_restoring.then_some(&restored),
        rival: None,
        successor: None,
        is_premature: false,
        members: &members,
        is_joining: false,
        settings: &StartupSettings {
            token: own.info.token.clone(),
            listen_time,
            ..StartupSettings::default()
        },
        reports,
        waited: Duration::from_secs(10),
        is_searching: false,
        has_given_up: false,
        raft: own.cluster.map(|_| RaftFacts {
            was_led: own.info.serves,
            has_served: own.info.serves,
            leads_alone_since: None,
        }),
    };
    change(&mut facts);
    decide(&facts)
}

fn obstacles(decision: Decision) -> Vec<(u64, Obstacle)> {
    let Decision::Wait(Wait::Founders(absent) | Wait::Restorers(absent)) = decision else {
        panic!("{decision:?}")
    };
    absent.into_iter().map(|member| (member.number, member.obstacle)).collect()
}

fn leaves_with_writes(decision: Decision) -> bool {
    let Decision::Leave(departure) = decision else { panic!("{decision:?}") };
    departure.has_writes
}

#[test]
fn only_the_lowest_founds_and_only_with_all() {
    let [one, two, three] = [1, 2, 3].map(|number| empty(number, ALL));
    assert_eq!(decision(&one, &[two.clone(), three.clone()]), Decision::Found(vec![1, 2, 3]));
    assert_eq!(decision(&two, &[one.clone(), three]), Decision::Wait(Wait::Founder));
    assert_eq!(obstacles(decision(&one, &[two])), [(3, Obstacle::Silent)]);
}

#[test]
fn a_founder_that_does_not_fit_is_named() {
    for (other, obstacle) in [
        (Report { number: 1, ..empty(2, &[1, 2]) }, Obstacle::Number(1)),
        (empty(2, ALL), Obstacle::List(ALL.to_vec())),
        (empty(2, &[1, 2]).with(|info| info.token = Some("blue".to_owned())), Obstacle::Token),
        (empty(2, &[1, 2]).with(|info| info.is_restoring = true), Obstacle::AwaitsRestore),
        (empty(2, &[1, 2]).with(|info| info.known_cluster = Some(OLD)), Obstacle::KnowsCluster(OLD)),
    ] {
        assert_eq!(obstacles(decision(&empty(1, &[1, 2]), &[other])), [(2, obstacle)]);
    }
}

#[test]
fn an_empty_node_remembers_a_cluster_that_it_belongs_to() {
    let is_remembered = |peer: Report| match decision(&empty(2, ALL), &[peer]) {
        Decision::Join(join) => join.is_remembered,
        other => panic!("{other:?}"),
    };
    assert!(is_remembered(old(1)));
    assert!(is_remembered(just_restored(1, 10).growing()));
    assert!(!is_remembered(empty(1, &[1]).of(NEW, &[1])), "a stranger at a listed address");
    assert!(!is_remembered(empty(1, ALL).of(NEW, &[]).with(|info| info.has_writes = false)), "a founder");
}

#[test]
fn a_remembered_cluster_is_given_up_only_if_all_founders_have_set_data_aside() {
    let emptied = |number| empty(number, &[1, 2]).with(|info| info.has_set_aside = true);
    let witness = [emptied(2).with(|info| info.known_cluster = Some(OLD))];
    assert_eq!(obstacles(decision(&empty(1, &[1, 2]), &witness)), [(2, Obstacle::KnowsCluster(OLD))]);
    assert_eq!(decision(&emptied(1), &witness), Decision::Found(vec![1, 2]));
}

#[test]
fn an_objection_of_any_founder_yields_only_to_the_order_and_stops_no_join() {
    let objects = |node: Report| node.with(|info| info.objection = Some("sees backups".to_owned()));
    let emptied = |number| empty(number, ALL).with(|info| info.has_set_aside = true);
    let ordered = || emptied(2).with(|info| info.starts_over = true);
    assert_eq!(
        obstacles(decision(&emptied(1), &[emptied(2), objects(emptied(3))])),
        [(3, Obstacle::Objection("sees backups".to_owned()))]
    );
    assert_eq!(decision(&emptied(1), &[ordered(), objects(emptied(3))]), Decision::Found(vec![1, 2, 3]));

    // A founder that is silent may have the data, and one that has it is joined.
    assert_eq!(obstacles(decision(&objects(emptied(1)), &[ordered()])), [(3, Obstacle::Silent)]);
    assert!(matches!(decision(&objects(emptied(1)), &[ordered(), old(3)]), Decision::Join(_)));
}

#[test]
fn a_blank_cluster_gives_way_to_a_recovered_member_that_returns() {
    let recovered = just_restored(1, 10).growing();
    let blank = [2, 3].map(|number| empty(number, ALL).of(NEW, ALL).with(|info| info.has_writes = false));
    assert_eq!(decision_with(&recovered, &blank, |facts| facts.raft = None), Decision::Resume);
    assert!(!leaves_with_writes(decision(&blank[0], &[recovered, blank[1].clone()])));
}

#[test]
fn a_single_node_listens_first_and_a_joining_one_never_founds() {
    let own = empty(1, &[1]);
    assert_eq!(decision(&own, &[]), Decision::Found(vec![1]));
    assert_eq!(
        decision_with(&own, &[], |facts| facts.waited = Duration::ZERO),
        Decision::Wait(Wait::Listening)
    );
    assert_eq!(decision_with(&own, &[], |facts| facts.is_searching = true), Decision::Wait(Wait::Listening));
    assert_eq!(decision_with(&own, &[], |facts| facts.is_joining = true), Decision::Wait(Wait::Cluster));
}

#[test]
fn a_wiped_member_joins_even_a_cluster_that_it_does_not_list_or_that_has_fallen_silent() {
    for (list, is_rejoin) in [(ALL, false), (&[1], true)] {
        let later = Instant::default() + Duration::from_secs(60);
        let decided = decision(&Report { heard: later, ..empty(1, list) }, &[old(2)]);
        assert!(
            matches!(decided, Decision::Join(join) if join.lost == Some(1) && join.is_rejoin == is_rejoin)
        );
    }
}

#[test]
fn a_new_token_means_a_new_cluster() {
    let own = empty(1, &[1]).with(|info| info.token = Some("second".to_owned()));
    assert_eq!(decision(&own, &[old(2)]), Decision::Found(vec![1]));
    assert_eq!(decision(&own.clone().of(NEW, &[1]), &[old(2), old(3)]), Decision::Resume);
    assert!(matches!(decision_with(&own, &[old(2)], |facts| facts.is_joining = true), Decision::Join(_)));
}

#[test]
fn a_mistaken_founder_leaves_and_the_cluster_goes_on() {
    let founder = empty(1, &[1]).of(NEW, &[1]);
    assert!(leaves_with_writes(decision(&founder, &[old(2)])));
    assert!(!leaves_with_writes(decision(
        &founder.clone().with(|info| info.has_writes = false),
        &[leftover(2)]
    )));
    assert_eq!(decision(&old(2), &[founder]), Decision::Resume);
}

#[test]
fn strangers_and_leftovers_stop_no_healthy_cluster() {
    let alone = empty(1, &[1]).of(NEW, &[1]);
    let stranger = empty(5, &[4, 5, 6]).of(OLD, &[4, 5, 6]);
    let misdirected = Report { calls_you: Some(stranger.info.membership[0].name), ..stranger };
    assert_eq!(decision(&empty(1, &[1]), std::slice::from_ref(&misdirected)), Decision::Found(vec![1]));
    assert_eq!(decision(&alone, &[misdirected]), Decision::Resume);
    assert_eq!(decision(&alone, &[leftover(2)]), Decision::Resume);
    assert!(matches!(decision(&leftover(2), &[alone]), Decision::Wait(Wait::Disputed { .. })));

    let on_a_reused_machine = empty(1, &[1, 4, 5]).of(NEW, &[1, 4, 5]);
    assert_eq!(decision(&on_a_reused_machine, &[old(2), old(3)]), Decision::Resume);
    assert_eq!(decision(&old(2), &[on_a_reused_machine]), Decision::Resume);
}

#[test]
fn a_restored_cluster_outlasts_its_source_unless_it_is_one_node_beside_a_quorum() {
    let alone = empty(1, ALL).of(NEW, &[1]).restored_at(5);
    assert!(leaves_with_writes(decision(&alone, &[old(2).with(|info| info.revision = 6)])));
    // A quorum without writes of its own has nothing to lose.
    assert_eq!(decision(&alone, &[old(2)]), Decision::Resume);
    let beside_newer = decision(&old(2), std::slice::from_ref(&alone));
    assert!(matches!(beside_newer, Decision::Refuse(Refusal::Superseded { .. })));
    assert!(matches!(decision(&leftover(2), &[alone]), Decision::Refuse(Refusal::Superseded { .. })));

    let grown = empty(1, ALL).of(NEW, &[1, 4, 5]).restored_at(5);
    assert_eq!(decision(&grown, &[old(2), old(3)]), Decision::Resume);
    assert!(leaves_with_writes(decision(&old(2).with(|info| info.revision = 6), &[grown])));
}

#[test]
fn of_two_serving_clusters_that_list_each_other_exactly_one_ends() {
    let variants = |number: u64, cluster: u128| {
        let memberships = [vec![number], vec![number, number + 5], vec![1, 2, number + 5]];
        let founded = memberships.map(|voters| empty(number, ALL).of(cluster, &voters));
        let restored = founded.clone().map(|node| node.restored_at(5));
        let written = [founded, restored].concat();
        let unwritten =
            written.iter().map(|node| node.clone().with(|info| info.has_writes = false)).collect();
        [unwritten, written].concat()
    };
    for one in variants(1, NEW) {
        for two in variants(2, NEW + 1) {
            let ends = |own, other: &Report| decision(own, std::slice::from_ref(other)) != Decision::Resume;
            assert_ne!(ends(&one, &two), ends(&two, &one), "{one:?} {two:?}");
        }
    }
}

#[test]
fn the_newer_restore_outlasts_a_larger_one() {
    let unwritten = |node: Report, revision| node.restored_at(revision).with(|info| info.has_writes = false);
    let newer = unwritten(empty(1, ALL).of(NEW, &[1]), 20);
    let larger = unwritten(empty(2, ALL).of(NEW + 1, &[2, 3]), 10);
    assert_eq!(decision(&newer, std::slice::from_ref(&larger)), Decision::Resume);
    assert!(leaves_with_writes(decision(&larger, std::slice::from_ref(&newer))));
}

#[test]
fn at_most_one_restored_member_serves_whoever_hears_whom() {
    // One bit for each member that is restored and not empty, and one for each direction between two members.
    for (restored, links) in (1..8).flat_map(|restored| (0..512).map(move |links| (restored, links))) {
        let node =
            |it: u64| if restored >> (it - 1) & 1 == 1 { just_restored(it, 5) } else { empty(it, ALL) };
        let serves = |own: &u64| {
            let heard = (1..=3).filter(|other| other != own && links >> (own * 3 + other - 4) & 1 == 1);
            matches!(
                decision(&node(*own), &heard.map(node).collect::<Vec<_>>()),
                Decision::Resume | Decision::Found(_)
            )
        };
        let count = (1..=3).filter(serves).count();
        assert!(count == 1 || count == 0 && links != 511, "{restored:b} {links:b}: {count}");
    }
}

#[test]
fn a_restored_member_joins_the_same_state_and_refuses_any_other() {
    let own = just_restored(1, 5);
    let serving = |revision| [empty(2, ALL).of(NEW, &[2]).restored_at(revision)];
    assert!(!leaves_with_writes(decision(&own, &serving(5))));
    assert!(matches!(decision(&own, &serving(6)), Decision::Refuse(Refusal::OtherState(_))));
    assert!(matches!(decision(&own, &[just_restored(2, 6)]), Decision::Wait(Wait::OtherState(_))));
    assert!(matches!(decision(&own, &[leftover(2), leftover(3)]), Decision::Refuse(Refusal::Foreign { .. })));
    assert_eq!(decision(&own, &[leftover(2)]), Decision::Resume);
}

#[test]
fn a_refused_restore_does_not_take_over_in_an_outage() {
    static CONTESTED: Transit = Transit::Restored(Restore { members: Vec::new(), is_contested: true });
    let beside =
        |reports: &[Report]| decision_with(&just_restored(1, 5), reports, |it| it.transit = Some(&CONTESTED));
    assert_eq!(obstacles(beside(&[leftover(2)])), [(2, Obstacle::Data(OLD)), (3, Obstacle::Silent)]);
    assert_eq!(beside(&[just_restored(2, 5), empty(3, ALL)]), Decision::Resume);
}

#[test]
fn a_node_that_lags_is_no_fork() {
    let mate = old(2).with(|info| info.membership_since = LogPosition(3, 2, 50));
    for (applied, is_fork) in
        [(LogPosition(3, 2, 49), false), (LogPosition(4, 1, 20), true), (LogPosition(2, 1, 50), true)]
    {
        assert_eq!(old(1).with(|info| info.applied = applied).has_forked_from(&mate), is_fork, "{applied:?}");
    }
}

#[test]
fn an_address_belongs_to_the_node_that_has_answered_there_last() {
    let mut reports = Reports::default();
    reports.add(empty(2, ALL), Via::Answer(address(3)));
    reports.add(old(3), Via::Answer(address(3)));
    reports.add(empty(3, ALL), Via::Greeting);
    let there: Vec<_> = reports.all().iter().filter(|it| it.is_at(&address(3))).collect();
    assert!(matches!(there[..], [Report { number: 3, cluster: None, .. }]));
}

#[test]
fn a_member_restored_alone_gives_way_to_the_same_state_if_that_lists_it() {
    let stray = empty(3, &[3]).of(NEW + 1, &[3]).restored_at(5);
    let cluster = |list, revision| [empty(1, list).of(NEW, &[1, 2]).restored_at(revision)];
    assert!(leaves_with_writes(decision(&stray, &cluster(ALL, 5))));
    assert!(!leaves_with_writes(decision(
        &stray.clone().with(|info| info.has_writes = false),
        &cluster(ALL, 5)
    )));
    assert_eq!(decision(&stray, &cluster(&[1, 2], 5)), Decision::Resume);
    assert_eq!(decision(&stray, &cluster(ALL, 6)), Decision::Resume);
    assert_eq!(decision(&cluster(ALL, 5)[0], &[stray]), Decision::Resume);

    let founder = empty(3, &[3]).of(NEW + 1, &[3]);
    assert_eq!(decision(&founder, &cluster(ALL, 5)), Decision::Resume);
    assert!(!leaves_with_writes(decision(&founder.with(|info| info.has_writes = false), &cluster(ALL, 5))));
}

/// Returns a node that has imported the folder of an etcd member with the same number.
fn importer(number: u64, term: u64, index: u64, voters: &[u64]) -> Report {
    let voters = voters.iter().map(|voter| (*voter, address(*voter))).collect();
    let predecessor =
        Predecessor { cluster: 5, member: number, term, index, voters, removed: Some(Vec::new()) };
    just_restored(number, index).with(|info| info.ancestry.as_mut().unwrap().predecessor = Some(predecessor))
}

fn obstacles_of_importer(decision: Decision) -> Vec<Obstacle> {
    let Decision::Wait(Wait::Heirs(absent)) = decision else { panic!("{decision:?}") };
    absent.into_iter().map(|member| member.obstacle).collect()
}

#[test]
fn of_the_members_of_etcd_only_the_one_with_the_newest_log_serves_and_only_after_hearing_all() {
    // The longest log has only entries of a leader that was deposed.
    let importers = [importer(1, 2, 90, ALL), importer(2, 3, 80, ALL), importer(3, 3, 70, ALL)];
    let decisions = importers.each_ref().map(|own| decision(own, &importers));
    assert_eq!(decisions, [Decision::Wait(Wait::Founder), Decision::Resume, Decision::Wait(Wait::Founder)]);
    assert_eq!(obstacles_of_importer(decision(&importers[1], &importers[..1])), [Obstacle::Silent]);

    let serving =
        [importers[1].clone().with(|info| info.is_restoring = false).with(|info| info.serves = true)];
    assert!(matches!(decision(&importers[0], &serving), Decision::Leave(it) if !it.has_writes));
    assert!(matches!(decision(&importer(3, 3, 81, ALL), &serving), Decision::Refuse(Refusal::OtherState(_))));
}

#[test]
fn members_of_etcd_that_have_lost_their_data_must_be_a_minority() {
    let own = importer(1, 2, 90, ALL);
    assert_eq!(decision(&own, &[importer(2, 2, 80, ALL), empty(3, ALL)]), Decision::Resume);
    assert_eq!(
        obstacles_of_importer(decision(&own, &[empty(2, ALL), empty(3, ALL)])),
        [Obstacle::Empty, Obstacle::Empty]
    );
}

#[test]
fn members_of_etcd_that_differ_at_one_place_of_the_log_do_not_serve() {
    let differing = importer(2, 2, 90, &[1, 2])
        .with(|info| info.ancestry.as_mut().unwrap().source.as_mut().unwrap().digest = 1);
    assert!(matches!(
        decision(&differing, &[importer(1, 2, 90, &[1, 2])]),
        Decision::Wait(Wait::OtherState(_))
    ));
}

#[test]
fn a_member_of_etcd_does_not_serve_beside_one_that_has_left_it_behind() {
    let forced = importer(2, 2, 50, &[2]).in_etcd(|it| it.removed = Some(vec![1]));
    assert!(matches!(
        obstacles_of_importer(decision(&importer(1, 2, 90, &[1, 2]), &[forced]))[..],
        [Obstacle::Data(_)]
    ));
}

#[test]
fn a_forced_node_gives_up_silent_members_but_not_newer_ones() {
    let forced = |reports: &[Report]| {
        decision_with(&importer(1, 2, 90, ALL), reports, |facts| facts.has_given_up = true)
    };
    assert_eq!(forced(&[]), Decision::Resume);
    assert_eq!(forced(&[importer(2, 2, 91, ALL)]), Decision::Wait(Wait::Founder));
}

#[test]
fn a_voter_of_etcd_is_awaited_whoever_names_it_unless_it_was_removed() {
    let own = importer(1, 2, 90, &[1, 2]);
    let mate = [importer(2, 2, 80, ALL)];
    assert_eq!(obstacles_of_importer(decision(&own, &mate)), [Obstacle::Silent]);
    decision_with(&own.clone().with(|info| info.listed.clear()), &mate, |facts| {
        assert!(facts.addresses_to_ask().contains("n3"));
    });
    assert_eq!(decision(&own.in_etcd(|it| it.removed = Some(vec![3])), &mate), Decision::Resume);

    let flagged = importer(1, 2, 90, &[1]).in_etcd(|it| it.voters.push((Predecessor::UNKNOWN, address(2))));
    assert_eq!(obstacles_of_importer(decision(&flagged, &[])), [Obstacle::Silent]);
    assert_eq!(decision(&flagged, &[importer(2, 2, 80, &[1, 2])]), Decision::Resume);
}

#[test]
fn a_member_of_etcd_that_knows_only_itself_gives_way_to_a_newer_one() {
    let importers = [importer(1, 2, 10, &[1]), importer(2, 3, 80, ALL), importer(3, 3, 70, ALL)];
    let decisions = importers.each_ref().map(|own| decision(own, &importers));
    assert_eq!(decisions, [Decision::Wait(Wait::Founder), Decision::Resume, Decision::Wait(Wait::Founder)]);

    let [early, newest, third] = importers;
    let nodes = [early.growing(), newest, third];
    assert!(matches!(decision(&nodes[0], &nodes), Decision::Wait(Wait::Premature { .. })));
    assert_eq!(decision(&nodes[1], &nodes), Decision::Resume);

    let forced = importer(1, 2, 10, ALL).growing();
    assert_eq!(decision(&forced, &nodes[1..]), Decision::Resume);
}

fn founded_alone(revision: u64) -> Report {
    empty(1, &[1]).of(NEW, &[1]).with(|info| {
        info.revision = revision;
        info.has_writes = revision > 1;
    })
}

#[test]
fn a_first_member_without_its_volume_stops_and_the_members_with_data_go_on() {
    for revision in [1, 5] {
        let nodes = [founded_alone(revision), importer(2, 3, 80, ALL), importer(3, 3, 70, ALL)];
        let later = Report { heard: Instant::default() + Duration::from_secs(60), ..nodes[0].clone() };
        assert!(matches!(decision(&later, &nodes), Decision::Wait(Wait::Premature { .. })));
        assert_eq!(decision(&nodes[1], &nodes), Decision::Resume);
        assert_eq!(decision(&nodes[2], &nodes), Decision::Wait(Wait::Founder));

        let nodes = [founded_alone(revision), importer(2, 3, 80, ALL).growing()];
        assert_eq!(leaves_with_writes(decision(&nodes[0], &nodes)), revision > 1);
        assert_eq!(decision(&nodes[1], &nodes), Decision::Resume);
    }

    let nodes = [founded_alone(1), just_restored(2, 5)];
    assert!(matches!(decision(&nodes[0], &nodes), Decision::Wait(Wait::Premature { .. })));
    assert_eq!(decision(&nodes[1], &nodes), Decision::Resume);
}

#[test]
fn a_restarted_premature_cluster_waits_until_the_data_is_given_up() {
    let own = founded_alone(5);
    let mut learned = None;
    decision_with(&own, &[importer(2, 3, 80, ALL)], |facts| learned = successor(facts, &decide(facts)));

    let emptied = empty(2, ALL).with(|info| info.has_set_aside = true);
    for (reports, resumes) in [(vec![], false), (vec![empty(2, ALL)], false), (vec![emptied], true)] {
        decision_with(&own, &reports, |facts| {
            let restarted = Facts {
                own: own.clone(),
                successor: learned.as_ref(),
                is_premature: true,
                raft: None,
                ..*facts
            };
            assert_eq!(decide(&restarted) == Decision::Resume, resumes);
        });
    }
}

#[test]
fn forgotten_folders_of_etcd_replace_no_larger_store() {
    let nodes = [founded_alone(500), importer(2, 3, 80, ALL), importer(3, 3, 70, ALL)];
    assert_eq!(obstacles_of_importer(decision(&nodes[1], &nodes)), [Obstacle::Data(NEW)]);

    let nodes = [old(1), old(2), importer(3, 3, 70, ALL)];
    assert_eq!(decision(&nodes[0], &nodes), Decision::Resume);
    assert_eq!(
        obstacles_of_importer(decision(&nodes[2], &nodes)),
        [Obstacle::Data(OLD), Obstacle::Data(OLD)]
    );
}

fn newest(own: &Report, other: Report) -> Option<Relation> {
    let mut compared = None;
    decision_with(own, &[other], |facts| compared = Comparison::of(facts, &decide(facts)));
    compared.map(|it| it.relation)
}

#[test]
fn the_side_with_the_newest_writes_is_named() {
    let image = importer(1, 2, 90, ALL);
    let survivor = empty(3, ALL).of(NEW, ALL).with(|info| {
        info.serves = false;
        info.ancestry = importer(2, 2, 90, ALL).info.ancestry;
    });
    let forced = decision_with(&image, std::slice::from_ref(&survivor), |facts| facts.has_given_up = true);
    assert!(matches!(forced, Decision::Wait(Wait::Successor { .. })));
    assert_eq!(newest(&image, survivor), Some(Relation::Older));

    assert_eq!(newest(&just_restored(1, 6), just_restored(2, 5)), Some(Relation::Newer));
    assert_eq!(newest(&founded_alone(1), importer(2, 3, 80, ALL)), Some(Relation::Older));
    assert_eq!(newest(&founded_alone(5), importer(2, 3, 80, ALL)), Some(Relation::Diverged));

    let left_out = |revision| leftover(2).with(|info| info.revision = revision);
    let restored = || just_restored(1, 5).growing();
    let written = || restored().with(|info| info.has_writes = true);
    assert_eq!(newest(&left_out(9), restored()), Some(Relation::Newer));
    assert_eq!(newest(&left_out(5), restored()), Some(Relation::Same));
    assert_eq!(newest(&left_out(5), written()), Some(Relation::Older));
    assert_eq!(newest(&left_out(9), written()), Some(Relation::Diverged));
}
