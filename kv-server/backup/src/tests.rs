use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_server_machine::record::{KeyVersion, Record};
use rpc_core::security::{KeySet, SharedKey};
use rpc_core::sim::World;

mod accidents;
mod charges;
mod runs;

use super::*;
use crate::archive::PART_SIZE_FULL;

const SERIES: Series = Series { cluster: 7, rollbacks: 0 };
const HOUR: Duration = Duration::from_secs(3_600);

/// Backups of a store in which revision N sets the key `k` to N, at index 10 N.
#[derive(Clone)]
struct Site {
    memory: Arc<Memory>,
    archive: Archive,
    series: Series,
    /// Time of each revision that was made.
    times: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// `None` as below format level 8.
    origin: Option<Origin>,
}

fn keys(byte: u8) -> Keys {
    Keys::new(&KeySet::one(SharedKey::new([byte; 32])))
}

fn on_site<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(Site) -> F) {
    let world = World::new(1);
    let memory = Arc::new(Memory::default());
    let archive = Archive::new(world.observer(), Arc::clone(&memory) as _, keys(1));
    world.run(test(Site { memory, archive, series: SERIES, times: Arc::default(), origin: None }));
}

fn at(revision: u64) -> Position {
    Position { index: 10 * revision, revision }
}

fn version(revision: u64, value: Bytes) -> Record {
    Record::Key(KeyVersion {
        key: "k".into(),
        value,
        created: 1,
        modified: revision,
        version: revision,
        lease: 0,
    })
}

impl Site {
    fn heading(&self, kind: Kind, end: Position) -> Heading {
        let until = |origin: Origin| Origin { lineage: origin.lineage.until(end.index), ..origin };
        Heading { origin: self.origin.clone().map(until), ..Heading::new(self.series, kind, end) }
    }

    async fn prune(&self, keep: Keep) -> Pruned {
        Pruner::new(keep, HOUR).prune(&self.archive, self.catalogue().await).await.unwrap()
    }

    async fn full(&self, revision: u64) {
        let mut writer = ArtifactWriter::new(&self.archive, self.heading(Kind::Full, at(revision)));
        writer.add(&version(revision, "secret value".into())).await.unwrap();
        writer.finish().await.unwrap();
    }

    /// Uploads the revisions after `begin`, a second later. Each is followed by a lease with its number.
    async fn segment(&self, begin: u64, end: u64) {
        self.archive.runtime.sleep(Duration::from_secs(1)).await;
        let now_ms = self.archive.runtime.wall_ms();
        let mut writer = ArtifactWriter::new(&self.archive, self.heading(Kind::Changes(at(begin)), at(end)));
        for revision in begin + 1..=end {
            let time_ms = *self.times.lock().unwrap().entry(revision).or_insert(now_ms);
            for record in [
                Record::Revision { revision, time_ms },
                version(revision, "secret value".into()),
                Record::Step { index: 10 * revision, time_ms, is_late: true },
                Record::Lease { id: revision, ttl_ms: 1, outlives_keys: false },
            ] {
                writer.add(&record).await.unwrap();
            }
        }
        writer.finish().await.unwrap();
    }

    /// Uploads a full snapshot with a lease that was granted after the revision, a second later.
    async fn late_full(&self, revision: u64, lease: u64) {
        self.archive.runtime.sleep(Duration::from_secs(1)).await;
        let end = Position { index: 10 * revision + 5, revision };
        let mut writer = ArtifactWriter::new(&self.archive, self.heading(Kind::Full, end));
        writer.add(&version(revision, "secret value".into())).await.unwrap();
        writer.add(&Record::Lease { id: lease, ttl_ms: 1, outlives_keys: false }).await.unwrap();
        writer.finish().await.unwrap();
    }

    async fn catalogue(&self) -> Catalogue {
        Catalogue::load(&self.archive, self.series).await.unwrap()
    }

    async fn prove(&self, until: Until) -> Result<Proof, String> {
        prove(&self.archive, self.catalogue().await, until).await.map_err(|error| error.to_string())
    }

    /// Returns the revisions of the keys and the ids of the leases that a restore gets.
    async fn read(&self, until: Until) -> (Vec<u64>, Vec<u64>) {
        let mut reader = Reader::new(&self.archive, &self.prove(until).await.unwrap().chain, until).unwrap();
        let (mut revisions, mut leases) = (Vec::new(), Vec::new());
        while let Some(batch) = reader.next().await.unwrap() {
            for record in batch.records {
                match record {
                    Record::Key(key) => revisions.push(key.modified),
                    Record::Lease { id, .. } => leases.push(id),
                    _ => {}
                }
            }
        }
        (revisions, leases)
    }

    fn name_with(&self, part: &str) -> String {
        self.memory.objects().keys().find(|name| name.contains(part)).unwrap().clone()
    }

    fn flip_a_bit(&self, name: &str, place: usize) {
        let mut objects = self.memory.objects();
        let mut content = objects[name].to_vec();
        content[place] ^= 1;
        objects.insert(name.to_owned(), content.into());
    }
}

#[test]
fn segments_of_two_uploaders_give_each_change_once() {
    on_site(async |site| {
        site.segment(1, 3).await;
        site.full(2).await;
        site.segment(1, 4).await;
        site.segment(3, 6).await;
        site.segment(4, 5).await;
        assert_eq!(site.read(Until::Latest).await, (vec![2, 3, 4, 5, 6], vec![3, 4, 5, 6]));
        assert_eq!(site.read(Until::Revision(5)).await, (vec![2, 3, 4, 5], vec![3, 4]));
        assert!(
            site.prove(Until::Revision(1)).await.unwrap_err().starts_with("the backups begin at revision 2")
        );
        assert!(site.prove(Until::Revision(7)).await.unwrap_err().contains("can be reached is 6"));
    });
}

#[test]
fn a_time_is_refused_if_it_lies_in_a_gap() {
    on_site(async |site| {
        let now = || Until::TimeMs(site.archive.runtime.wall_ms());
        site.full(1).await;
        site.segment(1, 2).await;
        let early = now();
        site.segment(2, 3).await;
        let in_gap = now();
        assert_eq!(site.read(in_gap).await.0, [1, 2, 3], "so far, the cluster may have been quiet");
        site.archive.runtime.sleep(HOUR).await;
        site.full(9).await;
        assert_eq!(site.read(early).await.0, [1, 2]);
        let refusal = site.prove(in_gap).await.unwrap_err();
        assert!(
            refusal.contains("between revisions 3 and 9") && refusal.contains("reached is 3"),
            "{refusal}"
        );
        assert_eq!(site.read(now()).await.0, [9]);
    });
}

#[test]
fn a_revision_has_none_of_the_leases_of_a_later_snapshot_with_its_number() {
    on_site(async |site| {
        site.full(1).await;
        site.late_full(1, 98).await;
        assert_eq!(site.read(Until::Revision(1)).await, (vec![1], vec![]));
        site.segment(1, 2).await;
        site.late_full(2, 99).await;
        assert_eq!(site.read(Until::Revision(2)).await, (vec![1, 2], vec![98]));
        site.late_full(7, 100).await;
        assert_eq!(site.read(Until::Revision(7)).await, (vec![7], vec![100]), "after a gap");
    });
}

#[test]
fn a_time_is_refused_if_a_segment_without_keys_is_damaged() {
    on_site(async |site| {
        site.full(1).await;
        let time_ms = site.archive.runtime.wall_ms();
        site.archive.runtime.sleep(HOUR).await;
        let end = Position { index: 11, revision: 1 };
        let mut writer = ArtifactWriter::new(&site.archive, Heading::new(SERIES, Kind::Changes(at(1)), end));
        for record in [Record::Step { index: 11, time_ms, is_late: true }, Record::LeaseEnded(1)] {
            writer.add(&record).await.unwrap();
        }
        writer.finish().await.unwrap();
        let name = site.name_with("/changes/");
        site.flip_a_bit(&name, 50);
        let refusal = site.prove(Until::TimeMs(time_ms + 1)).await.unwrap_err();
        assert!(refusal.starts_with(&format!("{name} is damaged")), "{refusal}");
    });
}

#[test]
fn any_damage_is_named_with_the_last_revision_before_it() {
    on_site(async |site| {
        site.full(1).await;
        for revision in 1..5 {
            site.segment(revision, revision + 1).await;
        }
        assert!(site.memory.objects().values().all(|it| !it.windows(6).any(|it| it == b"secret")));
        let name = site.name_with("-3-30-4-40-");
        let size = site.memory.objects()[&name].len();
        for place in 0..size {
            site.flip_a_bit(&name, place);
            let refusal = site.prove(Until::Latest).await.unwrap_err();
            assert!(refusal.starts_with(&format!("{name} is damaged")), "{refusal}");
            assert!(refusal.contains("reached is 3,"), "{refusal}");
            site.flip_a_bit(&name, place);
        }
        let earlier = site.name_with("-2-20-3-30-");
        let other = site.memory.objects()[&earlier].clone();
        site.memory.objects().insert(name.clone(), other);
        assert!(
            site.prove(Until::Latest).await.unwrap_err().contains("is damaged"),
            "a name is authenticated"
        );
        site.memory.objects().remove(&name);
        site.flip_a_bit(&earlier, 50);
        let refusal = site.prove(Until::Latest).await.unwrap_err();
        assert!(refusal.contains("between revisions 3 and 4 are missing"), "{refusal}");
        assert!(refusal.contains("reached is 2,"), "the advice was verified: {refusal}");
    });
}

#[test]
fn an_older_snapshot_takes_the_place_of_a_damaged_one() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 3).await;
        let mut large = ArtifactWriter::new(&site.archive, Heading::new(SERIES, Kind::Full, at(3)));
        for _ in 0..3 {
            large.add(&version(3, vec![0; PART_SIZE_FULL].into())).await.unwrap();
        }
        assert_eq!(site.read(Until::Latest).await.0, [1, 2, 3], "an unfinished piece does not count");
        large.finish().await.unwrap();
        assert_eq!(site.read(Until::Latest).await.0, [3, 3, 3]);
        let second = site.memory.objects().keys().find(|name| name.ends_with(".1")).unwrap().clone();
        site.flip_a_bit(&second, 60);
        assert_eq!(site.prove(Until::Latest).await.unwrap().avoided, [format!("{second} is damaged")]);
        site.memory.objects().remove(&second);
        assert_eq!(site.prove(Until::Latest).await.unwrap().avoided, [format!("{second} is missing")]);
        assert_eq!(site.read(Until::Latest).await.0, [1, 2, 3]);
    });
}

#[test]
fn an_object_that_cannot_be_read_is_avoided_unless_all_fail() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 2).await;
        site.segment(2, 3).await;
        site.full(3).await;
        let newest = site.catalogue().await.fulls[1].path.clone() + ".0.end";
        site.memory.unreadable().insert(newest.clone());
        let problem = format!("{newest} cannot be read: bad sector");
        assert_eq!(site.prove(Until::Latest).await.unwrap().avoided, std::slice::from_ref(&problem));

        site.memory.unreadable().insert(site.name_with("-2-20-3-30-"));
        let refusal = site.prove(Until::Latest).await.unwrap_err();
        assert!(refusal.contains("cannot be read") && refusal.contains("reached is 2,"), "{refusal}");

        let all: Vec<String> = site.memory.objects().keys().cloned().collect();
        site.memory.unreadable().extend(all);
        assert_eq!(site.prove(Until::Latest).await.unwrap_err(), problem);
    });
}

#[test]
fn the_last_revision_is_found_behind_an_hour_of_leases_and_in_an_earlier_part() {
    on_site(async |site| {
        let revision = Record::Revision { revision: 2, time_ms: 5 };
        let mut large = ArtifactWriter::new(&site.archive, Heading::new(SERIES, Kind::Changes(at(1)), at(2)));
        large.add(&revision).await.unwrap();
        for _ in 0..3 {
            large.add(&version(2, vec![0; PART_SIZE_FULL].into())).await.unwrap();
        }
        large.finish().await.unwrap();
        site.archive.runtime.sleep(HOUR).await;
        let end = Position { index: 21, revision: 2 };
        let mut leases = ArtifactWriter::new(&site.archive, Heading::new(SERIES, Kind::Changes(at(2)), end));
        for record in [Record::Step { index: 21, time_ms: 6, is_late: true }, Record::LeaseEnded(1)] {
            leases.add(&record).await.unwrap();
        }
        leases.finish().await.unwrap();

        let catalogue = Catalogue::load_newest(&site.archive, SERIES).await.unwrap();
        let newest = catalogue.segments.iter().rfind(|segment| segment.has_revisions()).unwrap();
        assert_eq!(newest.last_revision(&site.archive).await.unwrap(), Some(revision));
    });
}

#[test]
fn retention_does_not_keep_a_bad_snapshot_in_the_place_of_a_sound_one() {
    for is_damaged in [true, false] {
        on_site(async move |site| {
            site.full(1).await;
            let first = site.name_with("/full/");
            if is_damaged {
                site.flip_a_bit(&first, 50);
            } else {
                site.memory.unreadable().insert(first);
            }
            for revision in 2..=4 {
                site.segment(revision - 1, revision).await;
                site.full(revision).await;
            }
            site.prune(Keep::default()).await;
            let kept: Vec<u64> = site.catalogue().await.fulls.iter().map(|full| full.end.revision).collect();
            assert_eq!(kept, if is_damaged { vec![2, 4] } else { vec![1, 2, 4] });
        });
    }
}

#[test]
fn changes_outlast_the_absence_of_their_snapshot() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 3).await;
        let (name, content) = site.memory.objects().pop_last().unwrap();
        assert!(name.contains("/full/"));
        site.full(3).await;
        site.prune(Keep::default()).await;
        site.memory.objects().insert(name, content);
        assert_eq!(site.read(Until::Revision(2)).await.0, [1, 2]);
    });
}

#[test]
fn the_newest_of_several_damaged_snapshots_is_named() {
    on_site(async |site| {
        for revision in [1, 2] {
            site.full(revision).await;
        }
        let names = [site.name_with("-1-10-"), site.name_with("-2-20-")];
        names.iter().for_each(|name| site.flip_a_bit(name, 50));
        let problem = format!("{} is damaged", names[1]);
        let across_gap = site.prove(Until::Latest).await.unwrap_err();
        assert!(across_gap.starts_with(&problem), "{across_gap}");
        site.segment(1, 2).await;
        assert_eq!(site.prove(Until::Latest).await.unwrap_err(), problem);
    });
}

#[test]
fn another_key_is_named() {
    on_site(async |site| {
        site.full(1).await;
        let with = |keys| Site {
            archive: Archive::new(site.archive.runtime.clone(), site.memory.clone(), keys),
            ..site.clone()
        };
        let refusal = with(keys(2)).prove(Until::Latest).await.unwrap_err();
        assert!(refusal.contains(&format!("needs the backup key {}", keys(1).id())), "{refusal}");
        let both = Keys::new(&KeySet::two(SharedKey::new([1; 32]), SharedKey::new([2; 32])));
        assert_eq!(with(both).read(Until::Latest).await.0, [1]);
    });
}

#[test]
fn retention_keeps_hours_with_their_changes_and_days_and_weeks() {
    on_site(async |site| {
        let keep = Keep { hours: 3, days: 2, weeks: 3 };
        let last = 20 * 24;
        site.full(1).await;
        for revision in 2..=last {
            site.segment(revision - 1, revision).await;
            site.archive.runtime.sleep(HOUR - Duration::from_secs(1)).await;
            site.full(revision).await;
            site.prune(keep).await;
            assert_eq!(site.prove(Until::Latest).await.unwrap().reached.revision, revision);
        }
        let catalogue = site.catalogue().await;
        assert_eq!(catalogue.segments.iter().map(|it| it.end.revision).collect::<Vec<_>>(), [last - 1, last]);
        let ages: Vec<u64> = catalogue.fulls.iter().rev().map(|full| last - full.end.revision).collect();
        assert!(ages.starts_with(&[0, 1, 2]) && ages.len() <= 3 + 2 + 3, "{ages:?}");
        assert!(ages.iter().any(|age| (24..48).contains(age)), "the day before: {ages:?}");
        assert!((14 * 24..21 * 24).contains(ages.last().unwrap()), "the third week: {ages:?}");

        // A gap, and a pause of a year, cost no chain.
        site.archive.runtime.sleep(365 * 24 * HOUR).await;
        for revision in [1_000, 2_000, 3_000] {
            site.full(revision).await;
            site.segment(revision, revision + 1).await;
        }
        site.prune(keep).await;
        for revision in [last, 1_001, 2_001, 3_001] {
            site.prove(Until::Revision(revision)).await.unwrap();
        }
    });
}

#[test]
fn daily_snapshots_keep_a_day_of_changes_and_extra_ones_do_not_shorten_it() {
    on_site(async |site| {
        let mut pruner = Pruner::new(Keep::default(), 24 * HOUR);
        site.full(1).await;
        for revision in 2..=15 {
            site.segment(revision - 1, revision).await;
            site.archive.runtime.sleep(if revision <= 12 { 24 * HOUR } else { HOUR }).await;
            site.full(revision).await;
            pruner.prune(&site.archive, site.catalogue().await).await.unwrap();
        }
        let catalogue = site.catalogue().await;
        assert_eq!(catalogue.segments.iter().map(|it| it.end.revision).collect::<Vec<_>>(), [12, 13, 14, 15]);
        assert!((7..=12).all(|day| catalogue.fulls.iter().any(|full| full.end.revision == day)));
    });
}

#[test]
fn the_format_of_records_is_pinned() {
    let records = [
        Record::Revision { revision: 1, time_ms: 2 },
        Record::Key(KeyVersion {
            key: "k".into(),
            value: "v".into(),
            created: 1,
            modified: 2,
            version: 3,
            lease: 4,
        }),
        Record::Deleted("k".into()),
        Record::Step { index: 1, time_ms: 2, is_late: true },
        Record::Lease { id: 1, ttl_ms: 2, outlives_keys: false },
        Record::LeaseEnded(1),
        Record::Access { row: "r".into(), value: Some("v".into()) },
        Record::Access { row: "r".into(), value: None },
    ];
    // A capital letter stands for a number of 8 bytes.
    let pinned = [
        "\x01AB",
        "\x02ABCD\0\0\0\x01k\0\0\0\x01v",
        "\x03\0\0\0\x01k",
        "\x04AB\x01",
        "\x05AB\0",
        "\x06A",
        "\x07\0\0\0\x01r\0\0\0\x01v",
        "\x08\0\0\0\x01r",
    ];
    for (record, pinned) in records.into_iter().zip(pinned) {
        let expand = |byte: u8| {
            if byte.is_ascii_uppercase() { u64::from(byte - b'@').to_be_bytes().to_vec() } else { vec![byte] }
        };
        let pinned: Bytes = pinned.bytes().flat_map(expand).collect();
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        assert_eq!(encoded, pinned);
        assert_eq!(Record::decode(&mut pinned.slice(..pinned.len() - 1)), None);
        assert_eq!(Record::decode(&mut pinned.clone()), Some(record));
    }
}

#[test]
fn segments_of_a_copied_cluster_are_never_joined() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 2).await;
        Site { times: Arc::default(), ..site.clone() }.segment(2, 6).await;
        site.segment(2, 4).await;
        site.segment(4, 9).await;
        for until in [Until::Latest, Until::Revision(3)] {
            assert!(site.prove(until).await.unwrap_err().contains("different changes after revision 2"));
        }
        assert_eq!(site.read(Until::Revision(2)).await.0, [1, 2]);
        site.full(9).await;
        assert_eq!(site.read(Until::Latest).await.0, [9]);
    });
}

#[test]
fn a_time_is_refused_beside_a_change_with_a_wrong_clock() {
    for (error_ms, candidates) in [(60_000, "2 to 4"), (-60_000, "2 to 3")] {
        on_site(async move |site| {
            site.full(1).await;
            site.segment(1, 2).await;
            let now_ms = site.archive.runtime.wall_ms();
            site.times.lock().unwrap().insert(3, now_ms.saturating_add_signed(error_ms));
            site.segment(2, 4).await;
            assert!(site.prove(Until::TimeMs(now_ms)).await.unwrap_err().ends_with(candidates));
            assert_eq!(site.read(Until::Revision(3)).await.0, [1, 2, 3]);
        });
    }
}

#[test]
fn a_snapshot_with_an_old_date_does_not_pass_for_an_early_one() {
    on_site(async |site| {
        site.full(1).await;
        site.segment(1, 2).await;
        let before_ms = site.archive.runtime.wall_ms();
        site.segment(2, 3).await;
        site.late_full(3, 1).await;
        site.segment(3, 4).await;
        let mut catalogue = site.catalogue().await;
        catalogue.fulls[1].time_ms -= 86_400_000;
        let at_time = |time_ms| prove(&site.archive, catalogue.clone(), Until::TimeMs(time_ms));
        assert!(at_time(before_ms).await.unwrap_err().to_string().ends_with("2 to 3"));
        assert_eq!(at_time(site.archive.runtime.wall_ms()).await.unwrap().reached.revision, 4);
    });
}

#[test]
fn a_clock_that_goes_back_right_after_a_full_snapshot_makes_the_time_ambiguous() {
    on_site(|site| async move {
        site.full(1).await;
        let now_ms = site.archive.runtime.wall_ms();
        site.times.lock().unwrap().insert(2, now_ms - 30_000);
        site.segment(1, 3).await;

        let refusal = site.prove(Until::TimeMs(now_ms + 500)).await.map(drop).unwrap_err();
        assert!(refusal.contains("The candidates are 1 to 2"), "{refusal}");
    });
}
