//! Snapshots: written during other writes, sent, received, installed, and found again.

use std::collections::BTreeMap;
use std::future::Future;

use futures_util::future::join_all;
use futures_util::stream;
use openraft::RaftSnapshotBuilder;
use openraft::storage::RaftStateMachine;
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use super::*;
use crate::disk::sim::{SimDisk, SimDiskOptions};
use crate::mvcc::SnapshotSource;
use crate::snapshot::{
    SnapshotFile, SnapshotName, SnapshotOffer, SnapshotReader, SnapshotRow, SnapshotWriter,
};
use crate::state::head::StateHead;
use crate::types::SnapshotMeta;

fn run<F: Future<Output: Send> + Send + 'static>(future: F) -> F::Output {
    World::new(1).run(future)
}

async fn built(engine: &Engine<Script>) -> (SnapshotMeta, SnapshotFile) {
    let (meta, source) = source(engine).await;
    (meta, source.file().await.unwrap())
}

/// Returns a snapshot whose file has not been requested yet.
async fn source(engine: &Engine<Script>) -> (SnapshotMeta, SnapshotSource) {
    let snapshot = engine.clone().get_snapshot_builder().await.build_snapshot().await.unwrap();
    (snapshot.meta, snapshot.snapshot)
}

async fn install(engine: &Engine<Script>, meta: &SnapshotMeta, file: SnapshotFile) -> io::Result<()> {
    engine.clone().install_snapshot(meta, file.into()).await
}

async fn current(engine: &Engine<Script>) -> Option<(SnapshotMeta, SnapshotFile)> {
    let found = engine.clone().get_current_snapshot().await.unwrap()?;
    Some((found.meta, found.snapshot.file().await.unwrap()))
}

/// Returns the last entry in the newest snapshot file, and the name of the file.
async fn newest(engine: &Engine<Script>) -> Option<(Option<LogId>, String)> {
    let found = engine.snapshots.find(None).await.unwrap();
    found.map(|(head, file)| (head.last_applied, file.offer().name.clone()))
}

/// Opens an engine on `disk` as node 1 of `world`, which saves after every round.
fn open_in(world: &World, disk: Disk) -> Engine<Script> {
    let config = EngineConfig { unsaved_size_max: 0, ..EngineConfig::default() };
    Engine::open(disk, Arc::new(Script), world.start(1), config).unwrap()
}

/// Opens an engine in a new world, and runs `work` with it.
fn with_engine<F, T>(disk: &TestDisk, work: impl FnOnce(Engine<Script>) -> F) -> T
where
    F: Future<Output = T> + Send + 'static,
    T: Send + 'static,
{
    let world = World::new(1);
    let engine = open_in(&world, disk.handle());
    world.run(work(engine))
}

fn scenario_snapshot() -> (TestDisk, Sight, SnapshotMeta, SnapshotFile) {
    let disk = TestDisk::default();
    let (sight, meta, file) = with_engine(&disk, |engine| async move {
        engine.apply_all(scenario()).unwrap();
        let (meta, file) = built(&engine).await;
        (engine.sight(), meta, file)
    });
    (disk, sight, meta, file)
}

#[test]
fn an_installed_state_equals_the_replayed_one() {
    let (_, sight, meta, file) = scenario_snapshot();
    assert_eq!(meta.last_log_id, Some(log_id(21)));
    let disk = TestDisk::default();
    let installed = with_engine(&disk, |engine| async move {
        install(&engine, &meta, file).await.unwrap();
        let (found, file) = current(&engine).await.unwrap();
        assert_eq!(found, meta);
        assert!(file.lies_in(&engine_files(&engine)), "the snapshot is now this node's own");
        // Both engines must behave the same afterwards.
        engine
    });
    assert_eq!(installed.sight(), sight);
    let reopened = open(disk.handle()).unwrap();
    assert_eq!(reopened.sight(), sight);
    let replayed = open(TestDisk::default().handle()).unwrap();
    replayed.apply_all(scenario()).unwrap();
    for engine in [&installed, &reopened, &replayed] {
        let replies =
            engine.apply_all([write(22, 19, 1, "put x 1 1"), write(23, 19, 2, "copy last copy")]).unwrap();
        assert_eq!(replies, [applied_reply(21), applied_reply(23)], "the session came with the snapshot");
    }
    assert_eq!(installed.applied().state_hash, replayed.applied().state_hash);
}

/// One value repeats a single byte, and the other one is random and cannot be compressed.
#[test]
fn a_snapshot_of_text_is_compressed() {
    let mut random = SeededRandom::new(1);
    let noise: Bytes = (0..200_000).map(|_| random.below(256) as u8).collect();
    let text = Bytes::from(vec![b'x'; 200_000]);
    for (value, size) in [(text, 0..10_000), (noise, 200_000..202_000)] {
        let (world, disk) = (World::new(1), TestDisk::default());
        let name = SnapshotName::new(None, 1);
        let mut writer = SnapshotWriter::create(disk.handle().files, name, &StateHead::default()).unwrap();
        let row = SnapshotRow { key: Bytes::from_static(&[0, 1]), index: 1, n: 0, value };
        writer.row(&row).unwrap();
        let file = world.run(async move { writer.finish().await.unwrap() });
        assert!(size.contains(&file.offer().size), "{} bytes", file.offer().size);
        let mut reader = SnapshotReader::open(file).unwrap();
        assert_eq!(reader.next_row().unwrap(), Some(row));
        assert_eq!(reader.next_row().unwrap(), None);
    }
}

fn engine_files(engine: &Engine<Script>) -> Arc<dyn crate::disk::Files> {
    Arc::clone(&engine.core.disk.files)
}

fn is_cutting(engine: &Engine<Script>) -> bool {
    !engine.core.cuts.lock().open.is_empty()
}

#[test]
fn every_prefix_of_an_installation_is_the_old_state_or_the_new() {
    let (_, new, meta, file) = scenario_snapshot();
    let disk = TestDisk::default();
    let (old, start) = with_engine(&disk, {
        let disk = disk.clone();
        |engine| async move {
            engine.apply_all(scenario().into_iter().take(12)).unwrap();
            let (old, start) = (engine.sight(), disk.content().clone());
            install(&engine, &meta, file).await.unwrap();
            assert_eq!(engine.sight().applied.index(), Some(21));
            (old, start)
        }
    });
    let prefixes = disk.prefixes_since(&start);
    let mut switched = 0;
    for (count, content) in prefixes.into_iter().enumerate() {
        let disk = TestDisk::of(content);
        let engine = open(disk.handle()).unwrap_or_else(|error| panic!("{count} operations: {error}"));
        let sight = engine.sight();
        assert!(sight == old || sight == new, "{count} operations: {:?}", sight.applied);
        assert!(switched == 0 || sight == new, "it never switches back");
        switched += usize::from(sight == new);
        let content = disk.content();
        assert_eq!(content.generations().len(), 1);
        assert!(content.files.keys().all(|name| name.ends_with(".snap")));
    }
    // The switch itself, and the removal of the two old trees.
    assert!(switched > 2);
}

#[test]
fn an_installation_that_failed_can_be_repeated() {
    let (source, _, meta, file) = scenario_snapshot();
    let name = file.offer().name.clone();
    let disk = TestDisk::default();
    with_engine(&disk, |engine| async move {
        engine.apply_all(scenario().into_iter().take(12)).unwrap();
        let before = engine.sight();
        let whole = source.content().files[&name].clone();
        let position = whole.len() - 30;
        source.content().files.get_mut(&name).unwrap()[position] ^= 1;
        assert!(install(&engine, &meta, file.clone()).await.is_err());
        assert_eq!(engine.sight(), before, "a damaged snapshot changes nothing");
        source.content().files.insert(name, whole);
        install(&engine, &meta, file).await.unwrap();
        assert_eq!(engine.applied().index(), Some(21));
    });
}

#[test]
fn a_snapshot_of_another_cluster_or_an_older_state_is_refused() {
    let (_, _, meta, file) = scenario_snapshot();
    let foreign = (meta.clone(), file.clone());
    with_engine(&TestDisk::default(), |engine| async move {
        let found = Command::Found { cluster: 1, session_lifetime_ms: 1, time_ms: 1 };
        engine.apply_all([entry(1, &found)]).unwrap();
        assert!(install(&engine, &foreign.0, foreign.1).await.is_err());
    });
    with_engine(&TestDisk::default(), |engine| async move {
        engine.apply_all(scenario()).unwrap();
        engine.apply_all([open_session(22, 9)]).unwrap();
        assert!(install(&engine, &meta, file).await.is_err());
        assert_eq!(engine.applied().index(), Some(22));
    });
}

/// Returns entries that overwrite, delete and insert keys in random order, for single rounds.
fn churn(first: u64, count: u64, keys: u64, seed: u64) -> Vec<Entry> {
    let mut random = SeededRandom::new(seed);
    let mut entries = Vec::new();
    for index in first..first + count {
        let key = random.below(keys);
        let body = match random.below(4) {
            0 => format!("delete k{key:04}"),
            1 => format!("put k{key:04} {BIG} {}", index % 251),
            _ => format!("put k{key:04} 20 {}", index % 251),
        };
        entries.push(write_at(index, 1, index, index - 1, index, &body));
    }
    entries
}

#[test]
fn a_snapshot_built_beside_writes_is_the_state_at_its_index() {
    for seed in sweep::cases(0..6) {
        let world = World::new(seed);
        let engine = open_in(&world, TestDisk::default().handle());
        let (expected, meta, file, moved) = world.run(async move {
            engine.apply_all([open_session(1, 1)]).unwrap();
            engine.apply_all(churn(2, 1_500, 900, seed)).unwrap();
            let expected = engine.sight();
            let (meta, source) = source(&engine).await;
            let writer = engine.clone();
            let runtime = engine.core.runtime.clone();
            let writes = runtime.spawn("writes", async move {
                for chunk in churn(1_502, 600, 1_000, seed + 100).chunks(7) {
                    let chunk: Vec<_> = chunk.iter().map(|entry| Ok((entry.clone(), None))).collect();
                    writer.clone().apply(stream::iter(chunk)).await.unwrap();
                }
            });
            // The first rounds of writes are applied before the first chunk is read.
            crate::snapshot::breathe().await;
            let file = source.file().await.unwrap();
            let moved = engine.applied().index();
            writes.await.unwrap();
            engine.sight();
            (expected, meta, file, moved)
        });
        assert!(moved > Some(1_502), "writes went on while the snapshot was built: {moved:?}");
        assert_eq!(meta.last_log_id, Some(log_id(1_501)));
        let installed = with_engine(&TestDisk::default(), |engine| async move {
            install(&engine, &meta, file).await.unwrap();
            engine.sight()
        });
        assert_eq!(installed, expected, "seed {seed}");
    }
}

#[test]
fn a_snapshot_that_is_overwritten_too_fast_is_given_up() {
    let world = World::new(1);
    let config = EngineConfig { snapshot_undo_bytes_max: 20_000, ..EngineConfig::default() };
    let engine =
        Engine::open(TestDisk::default().handle(), Arc::new(Script), world.start(1), config).unwrap();
    world.run(async move {
        engine.apply_all([open_session(1, 1)]).unwrap();
        engine.apply_all(churn(2, 500, 300, 1)).unwrap();
        let (_, source) = source(&engine).await;
        engine.apply_all(churn(502, 200, 300, 2)).unwrap();
        assert!(!is_cutting(&engine), "the cut is given up");
        assert_eq!(source.file().await.unwrap_err().kind(), io::ErrorKind::Interrupted);
        let (head, _) = engine.snapshots.file(engine.applied().index()).await.unwrap();
        assert_eq!(head.last_applied, engine.applied().log_id, "the second attempt is of the later state");
    });
}

#[test]
fn a_snapshot_that_nobody_wants_costs_nothing() {
    let disk = TestDisk::default();
    with_engine(&disk, |engine| async move {
        engine.apply_all(scenario()).unwrap();
        let snapshot = source(&engine).await;
        assert!(is_cutting(&engine));
        drop(snapshot);
        assert!(!is_cutting(&engine));
    });
    assert!(disk.content().files.is_empty());
}

#[test]
fn a_follower_gets_the_same_file_again_while_the_log_goes_on_behind_it() {
    with_engine(&TestDisk::default(), |engine| async move {
        engine.apply_all(scenario().into_iter().take(12)).unwrap();
        let (meta, file) = current(&engine).await.unwrap();
        engine.apply_all(scenario().into_iter().skip(12)).unwrap();
        engine.snapshots.set_log_purged(12);
        let (again, same) = current(&engine).await.unwrap();
        assert_eq!((again, same.offer()), (meta, file.offer()), "what was sent of it counts");
        engine.snapshots.set_log_purged(13);
        let (newer, _) = current(&engine).await.unwrap();
        assert_eq!(newer.last_log_id, Some(log_id(21)));
    });
}

#[test]
fn followers_that_need_a_snapshot_at_once_get_one_file() {
    with_engine(&TestDisk::default(), |engine| async move {
        engine.apply_all(scenario()).unwrap();
        let sources = [source(&engine).await, source(&engine).await, source(&engine).await];
        let files = join_all(sources.map(|(_, source)| source.file())).await;
        let (_, latest) = current(&engine).await.unwrap();
        for file in files {
            let file = file.unwrap();
            assert_eq!(file.offer(), latest.offer());
            assert_eq!(file.read(0, 1).unwrap().len(), 1, "it was not removed by the next one");
        }
    });
}

#[test]
fn a_snapshot_that_is_being_installed_is_not_removed() {
    let (_, _, _, file) = scenario_snapshot();
    with_engine(&TestDisk::default(), |engine| async move {
        let received = file.copy_to(&engine_files(&engine)).await.unwrap();
        for entries in scenario()[..12].chunks(4) {
            engine.apply_all(entries.to_vec()).unwrap();
            built(&engine).await;
        }
        received.verify().await.unwrap();
        assert_eq!(engine_files(&engine).list().unwrap().len(), 3);
    });
}

#[test]
fn an_installation_that_a_crash_ended_is_found_at_the_next_start() {
    let (source, _, meta, file) = scenario_snapshot();
    let disk = TestDisk::default();
    with_engine(&disk, |engine| async move { engine.apply_all(scenario().into_iter().take(12)).map(drop) })
        .unwrap();
    let name = file.offer().name.clone();
    let bytes = source.content().files[&name].clone();
    disk.content().files.insert(name, bytes);
    with_engine(&disk, |engine| async move {
        let (found, file) = current(&engine).await.unwrap();
        assert_eq!(found, meta, "openraft installs what is newer than the state");
        install(&engine, &found, file).await.unwrap();
        assert_eq!(engine.applied().index(), Some(21));
    });
}

#[test]
fn a_state_installed_meanwhile_takes_the_place_of_the_old_one() {
    let (_, _, meta, file) = scenario_snapshot();
    with_engine(&TestDisk::default(), |engine| async move {
        engine.apply_all(scenario().into_iter().take(8)).unwrap();
        let (_, source) = source(&engine).await;
        install(&engine, &meta, file.clone()).await.unwrap();
        assert!(!is_cutting(&engine));
        assert_eq!(source.file().await.unwrap().offer(), file.offer());
    });
}

#[test]
fn every_flipped_byte_and_every_cut_of_a_snapshot_file_is_seen() {
    let disk = TestDisk::default();
    let file = with_engine(&disk, |engine| async move {
        let found = Command::Found { cluster: 1, session_lifetime_ms: 1_000, time_ms: 1 };
        let entries =
            [membership_entry(1, 1), entry(2, &found), open_session(3, 1), write(4, 3, 1, "put a 30 1")];
        engine.apply_all(entries).unwrap();
        built(&engine).await.1
    });
    let name = file.offer().name.clone();
    let whole = disk.content().files[&name].clone();
    assert!(whole.len() < 1_000, "{} bytes", whole.len());
    let check = move |bytes: Vec<u8>| {
        disk.content().files.insert(name.clone(), bytes);
        let (disk, name, file) = (disk.clone(), name.clone(), file.clone());
        run(async move {
            // Without an offer, only the contents of a file can reveal the damage. With one, its checksum can
            // as well.
            let found = SnapshotFile::find(Arc::new(disk), name).await?.verify().await;
            if found.is_err() && file.verify().await.is_ok() {
                return Err(io::Error::other("only what lies behind the offered size differs"));
            }
            found
        })
    };
    assert!(check(whole.clone()).is_ok());
    for position in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[position] ^= 1 << (position % 8);
        assert_eq!(check(damaged).unwrap_err().kind(), io::ErrorKind::InvalidData, "byte {position}");
        assert_eq!(
            check(whole[..position].to_vec()).unwrap_err().kind(),
            io::ErrorKind::InvalidData,
            "cut at {position}"
        );
    }
    assert_eq!(check([whole.as_slice(), b"\0"].concat()).unwrap_err().kind(), io::ErrorKind::Other);
}

#[test]
fn after_a_restart_the_newest_snapshot_that_verifies_is_found() {
    let disk = TestDisk::default();
    let names = with_engine(&disk, |engine| async move {
        assert!(newest(&engine).await.is_none());
        let mut names = Vec::new();
        for part in scenario().chunks(7) {
            engine.apply_all(part.to_vec()).unwrap();
            names.push(built(&engine).await.1.offer().name.clone());
        }
        names
    });
    let kept: Vec<String> = disk.content().files.keys().cloned().collect();
    assert_eq!(kept, [names[1].clone(), names[2].clone()], "two are kept");
    disk.content().files.insert("30-1-0000000000000000.tmp".to_owned(), b"half".to_vec());
    disk.content().files.insert("identity".to_owned(), b"not ours".to_vec());
    let (last, name) = with_engine(&disk, |engine| async move { newest(&engine).await.unwrap() });
    assert_eq!((last, name), (Some(log_id(21)), names[2].clone()));
    disk.content().files.get_mut(&names[2]).unwrap()[100] ^= 1;
    let (last, name) = with_engine(&disk, |engine| async move { newest(&engine).await.unwrap() });
    assert_eq!((last, name), (Some(log_id(14)), names[1].clone()), "a damaged one is skipped");
    assert!(disk.content().files.contains_key("identity"));
    assert!(!disk.content().files.keys().any(|name| name.ends_with(".tmp")));
}

#[test]
fn a_snapshot_that_would_fill_the_disk_fails_and_leaves_no_file() {
    let disk = TestDisk::default();
    disk.content().free = Some(10);
    let failed = with_engine(&disk, |engine| async move {
        engine.apply_all([open_session(1, 1)]).unwrap();
        engine
            .apply_all((2..200).map(|index| write(index, 1, index - 1, &format!("put k{index} 2000 1"))))
            .unwrap();
        engine.snapshots.file(engine.applied().index()).await.err().map(|error| error.kind())
    });
    assert_eq!(failed, Some(io::ErrorKind::StorageFull));
    assert!(disk.content().files.is_empty());
}

#[test]
fn a_snapshot_is_received_in_parts_and_goes_on_where_it_ended() {
    let (_, sight, meta, file) = scenario_snapshot();
    let disk = TestDisk::default();
    let (received, installed) = with_engine(&disk, |engine| async move {
        let offer = file.offer().clone();
        let mut receiver = engine.receive_snapshot(offer.clone()).unwrap();
        let part = |offset| file.read(offset, 1_000).unwrap();
        assert_eq!(receiver.write(1_000, &part(1_000)).unwrap(), 0, "a part that is too early is ignored");
        assert_eq!(receiver.write(0, &part(0)).unwrap(), 1_000);
        assert_eq!(receiver.write(500, &part(500)).unwrap(), 1_500, "an overlap counts once");
        assert_eq!(receiver.write(0, &part(0)).unwrap(), 1_500);
        drop(receiver);
        let mut receiver = engine.receive_snapshot(offer.clone()).unwrap();
        assert_eq!(receiver.received(), 1_500);
        while !receiver.is_complete() {
            let offset = receiver.received();
            receiver.write(offset, &part(offset)).unwrap();
        }
        assert_eq!(receiver.write(offer.size, b"more").unwrap(), offer.size);
        let received = receiver.finish().await.unwrap();
        install(&engine, &received.0, received.1.clone()).await.unwrap();
        let again = engine.receive_snapshot(offer.clone()).unwrap();
        assert!(again.is_complete(), "what is here already is not sent again");
        assert_eq!(again.finish().await.unwrap().0, received.0);
        (received, engine.sight())
    });
    assert_eq!(received.0, meta);
    assert_eq!(installed, sight);
}

#[test]
fn a_damaged_transfer_is_refused_and_begins_anew() {
    let (_, _, _, file) = scenario_snapshot();
    let disk = TestDisk::default();
    with_engine(&disk, |engine| async move {
        let offer = file.offer().clone();
        let mut bytes = file.read(0, offer.size as usize).unwrap().to_vec();
        let mut receiver = engine.receive_snapshot(offer.clone()).unwrap();
        receiver.write(0, &bytes[..100]).unwrap();
        assert!(receiver.finish().await.is_err(), "not complete");
        bytes[777] ^= 4;
        let mut receiver = engine.receive_snapshot(offer.clone()).unwrap();
        receiver.write(0, &bytes).unwrap();
        let error = receiver.finish().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert_eq!(engine.receive_snapshot(offer).unwrap().received(), 0);
    });
}

#[test]
fn hostile_offers_are_refused() {
    let engine = open(TestDisk::default().handle()).unwrap();
    let offered =
        |name: &str, size| engine.receive_snapshot(SnapshotOffer { name: name.to_owned(), size, crc: 0 });
    let names = [
        "",
        "../1-1-0000000000000001.snap",
        "1-1-1.snap",
        "1-1-0000000000000001.tmp",
        "identity",
        "1-1-000000000000000G.snap",
        "+1-1-0000000000000001.snap",
    ];
    for name in names {
        assert_eq!(offered(name, 1).unwrap_err().kind(), io::ErrorKind::InvalidInput, "{name}");
    }
    assert!(offered("1-1-0000000000000001.snap", 1 << 50).is_err());
    assert!(offered("1-1-0000000000000001.snap", 1).is_ok());
}

#[test]
fn the_state_is_durable_before_its_snapshot() {
    let world = World::new(1);
    let disk = SimDisk::new(world.fork_random(), SimDiskOptions::default());
    let engine = open_in(&world, disk.open(&world.start(1)));
    let (before, after) = world.run(async move {
        engine.apply_all(scenario()).unwrap();
        let before = disk.unsynced_count();
        built(&engine).await;
        (before, disk.unsynced_count())
    });
    assert!(before > 0 && after == 0, "{before} operations were not synced, then {after}");
}

#[test]
fn crashes_of_the_simulated_disk_never_lose_a_round_boundary() {
    let mut hit = BTreeMap::new();
    for seed in 0..sweep::pick(16, 40) {
        let world = World::new(seed);
        let disk = SimDisk::new(world.fork_random(), SimDiskOptions::default());
        let mut sights: BTreeMap<Option<u64>, u128> = BTreeMap::new();
        let all = open(TestDisk::default().handle()).unwrap();
        sights.insert(None, all.applied().state_hash);
        for entry in scenario() {
            all.apply_all([entry]).unwrap();
            sights.insert(all.applied().index(), all.applied().state_hash);
        }
        for generation in 0..4_u64 {
            let engine = open_in(&world, disk.open(&world.start(1)));
            let sight = engine.sight();
            assert_eq!(Some(&sight.applied.state_hash), sights.get(&sight.applied.index()), "seed {seed}");
            *hit.entry(sight.applied.index()).or_insert(0) += 1;
            let worked = world.run(async move {
                if let Some((meta, file)) = current(&engine).await
                    && meta.last_log_id > sight.applied.log_id
                {
                    install(&engine, &meta, file).await?;
                }
                let applied = engine.applied().index();
                let rest = scenario().into_iter().filter(|entry| applied < Some(entry.log_id.index));
                let rest: Vec<_> = rest.take(6).map(|entry| Ok((entry, None))).collect();
                engine.clone().apply(stream::iter(rest)).await?;
                if (seed + generation).is_multiple_of(2) {
                    built(&engine).await;
                }
                Ok::<(), io::Error>(())
            });
            worked.unwrap();
            disk.crash();
        }
    }
    assert!(hit.len() > 3, "crashes fell at different places: {hit:?}");
}
