//! Copies of a cluster, readers beside the retention, and verification.

use raft_types::Descent;

use super::*;

impl Site {
    /// Returns the site after a leader with this digest has made the revisions from `first` to `last`.
    fn led(&self, digest: u64, first: u64, last: u64) -> Self {
        let mut origin = self.origin.clone().unwrap_or_default();
        origin.lineage.end_branch();
        for revision in first..=last {
            origin.lineage.extend(at(revision).index, |_| digest << 32);
        }
        Self { origin: Some(origin), ..self.clone() }
    }

    async fn histories(&self) -> Vec<Catalogue> {
        histories(&self.archive, self.catalogue().await).await.unwrap()
    }

    async fn scrub(&self, scrubber: &mut Scrubber) -> Scrubbed {
        scrubber.round(&self.archive, self.catalogue().await).await.unwrap()
    }
}

#[test]
fn a_copy_that_uploads_only_a_snapshot_is_a_history_of_its_own() {
    on_site(async |site| {
        let before = site.led(1, 1, 2);
        before.full(1).await;
        before.segment(1, 2).await;
        let original = before.led(2, 3, 6);
        original.segment(2, 6).await;
        assert_eq!(site.histories().await.len(), 1);

        // This snapshot lies within the original's segment, which seems to continue it.
        before.led(3, 3, 4).full(4).await;
        let found = site.histories().await;
        let names: Vec<String> = found.iter().map(Catalogue::name).collect();
        assert_eq!(names, [2, 3].map(|digest| format!("{SERIES}-fork-{digest:08x}")));
        for (history, expected) in found.into_iter().zip([(1, 6), (4, 4)]) {
            let proof = prove(&site.archive, history, Until::Latest).await.unwrap();
            assert_eq!((proof.chain.full.end.revision, proof.reached.revision), expected);
        }
    });
}

#[test]
fn descent_is_traced_through_more_elections_than_a_lineage_has() {
    on_site(async |site| {
        let mut original = site.led(1, 1, 1);
        original.full(1).await;
        original.led(1_000, 2, 2).segment(1, 2).await;
        for revision in 2..100 {
            original = original.led(revision, revision, revision);
            original.segment(revision - 1, revision).await;
        }
        assert_eq!(site.histories().await.len(), 2);

        let catalogue = site.catalogue().await;
        let lineage = original.origin.unwrap().lineage;
        let ancestors = Ancestors::trace(&site.archive, &catalogue, lineage).await.unwrap();
        let descents = catalogue.artifacts().map(|artifact| ancestors.descent_of(artifact.tip.unwrap()));
        assert_eq!(descents.filter(|it| *it != Descent::Ancestor).collect::<Vec<_>>(), [Descent::Foreign]);
    });
}

#[test]
fn many_elections_without_an_upload_are_no_fork() {
    on_site(async |site| {
        let mut cluster = site.led(1, 1, 1);
        cluster.full(1).await;
        for revision in 2..100 {
            cluster = cluster.led(revision, revision, revision);
        }
        cluster.full(99).await;
        assert_eq!(site.histories().await.len(), 1);
    });
}

#[test]
fn a_restored_cluster_names_its_source() {
    on_site(async |site| {
        let beginning = Some(Beginning::Restored { cluster: Some(99), revision: 500 });
        let restored = Site { origin: Some(Origin { beginning, ..Origin::default() }), ..site.clone() };
        restored.full(5_000_000_000_000).await;
        assert_eq!(restored.histories().await[0].beginning, beginning);
    });
}

#[test]
fn a_time_is_refused_while_the_clock_was_ahead() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 2).await;
        site.segment(2, 3).await;
        let meanwhile_ms = site.archive.runtime.wall_ms();
        site.times.lock().unwrap().insert(3, meanwhile_ms + 60_000);
        site.segment(3, 4).await;
        let mut catalogue = site.catalogue().await;
        catalogue.segments[1].time_ms += 60_000;
        let refusal = prove(&site.archive, catalogue, Until::TimeMs(meanwhile_ms)).await.unwrap_err();
        assert!(refusal.to_string().ends_with("2 to 4"), "{refusal}");
    });
}

#[test]
fn the_end_of_a_folder_that_lacks_a_known_revision_is_restored_only_by_its_number() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 3).await;
        Notice::Lacks { node: 2, revision: 5 }.post(&site.archive, SERIES).await.unwrap();
        for until in [Until::Latest, Until::TimeMs(site.archive.runtime.wall_ms())] {
            assert!(site.prove(until).await.unwrap_err().ends_with("--until 3"));
        }
        site.prove(Until::Revision(3)).await.unwrap();
        site.segment(3, 5).await;
        site.prove(Until::Latest).await.unwrap();
    });
}

#[test]
fn retention_waits_for_a_reader_but_not_for_one_that_was_killed() {
    on_site(async |site| {
        for revision in 1..=3 {
            site.full(revision).await;
            site.segment(revision, revision + 1).await;
        }
        let mut pruner = Pruner::new(Keep::default(), HOUR);
        let mut prune = async || pruner.prune(&site.archive, site.catalogue().await).await.unwrap();
        let reading = async {
            for _ in 0..3 {
                assert_eq!(prune().await, Pruned::Held);
                site.archive.runtime.sleep(HOUR).await;
            }
        };
        holding(&site.archive, reading).await;
        assert!(site.memory.objects().keys().all(|name| !name.starts_with("holds/")));

        let killed = holding(&site.archive, std::future::pending::<()>());
        site.archive.runtime.timeout(Duration::from_secs(1), killed).await.unwrap_err();
        assert_eq!(prune().await, Pruned::Held);
        site.archive.runtime.sleep(HOUR).await;
        assert_eq!(prune().await, Pruned::Done);
        assert_eq!(site.catalogue().await.fulls.len(), 2);
    });
}

#[test]
fn retention_keeps_the_snapshot_after_a_damaged_segment() {
    on_site(async |site| {
        for revision in 1..=4 {
            site.full(revision).await;
            site.segment(revision, revision + 1).await;
        }
        site.flip_a_bit(&site.name_with("-1-10-2-20-"), 50);
        for _ in 0..2 {
            site.prune(Keep::default()).await;
            let kept: Vec<u64> = site.catalogue().await.fulls.iter().map(|full| full.end.revision).collect();
            assert_eq!(kept, [1, 2, 4]);
        }
        assert_eq!(site.read(Until::Revision(3)).await.0, [2, 3]);
    });
}

#[test]
fn retention_removes_what_interrupted_uploads_have_left() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 3).await;
        for (kind, end) in [(Kind::Full, 9), (Kind::Changes(at(1)), 2), (Kind::Changes(at(3)), 4)] {
            let mut writer = ArtifactWriter::new(&site.archive, site.heading(kind, at(end)));
            for _ in 0..2 {
                writer.add(&version(end, vec![0; PART_SIZE_FULL].into())).await.unwrap();
            }
        }
        site.prune(Keep::default()).await;
        let left: Vec<u64> =
            site.catalogue().await.unfinished.iter().map(|artifact| artifact.end.revision).collect();
        assert_eq!(left, [4], "only the next segment may still be on its way");
    });
}

#[test]
fn damage_to_a_verified_piece_is_found_with_bounded_traffic() {
    on_site(async |site| {
        site.full(1).await;
        for revision in 1..300 {
            site.segment(revision, revision + 1).await;
        }
        let mut scrubber = Scrubber::new(site.archive.runtime.now());
        assert_eq!(site.scrub(&mut scrubber).await.revision, Ok(300));

        let name = site.name_with("-200-2000-201-2010-");
        site.flip_a_bit(&name, 50);
        let mut seconds = 0;
        while site.scrub(&mut scrubber).await.revision.is_ok() {
            site.archive.runtime.sleep(Duration::from_secs(5)).await;
            seconds += 5;
            assert!(seconds < 200, "the damage is not found");
        }
        assert!(seconds >= 90, "two small parts a second are read again, and not all at once");
        let found = site.scrub(&mut scrubber).await;
        assert_eq!((found.revision, found.damaged.len()), (Err(format!("{name} is damaged")), 1));
        site.flip_a_bit(&name, 50);
        assert_eq!(site.scrub(&mut scrubber).await.revision, Ok(300));
    });
}
