//! Damage in the files of sled.

use std::os::unix::fs::FileExt;

use super::*;

fn open(folder: &Path) -> Arc<dyn Store> {
    real::open_with(folder, 4_096).unwrap().store
}

fn finds_damage(store: &Arc<dyn Store>) -> bool {
    (0..).map_while(|position| store.scrub_file(position).unwrap()).any(|it| !it.awaiting_save.is_empty())
}

fn assert_rows(store: &Arc<dyn Store>, count: u8) {
    for number in 0..count {
        assert_eq!(store.get("rows", &[number]).unwrap().unwrap()[..], [number; 100]);
    }
}

fn file_of_sled(folder: &Path, stem: &str) -> PathBuf {
    files_below(&folder.join("sled")).into_iter().find(|it| it.file_stem().unwrap() == stem).unwrap()
}

fn overwrite(file: &Path, offset: usize) {
    fs::File::options().write(true).open(file).unwrap().write_all_at(b"rot", offset as u64).unwrap();
}

#[test]
fn the_scrubber_finds_what_the_cache_hides_and_a_save_repairs_it() {
    for (stem, is_in_a_row) in [("db", true), ("db", false), ("conf", false), ("snap", false)] {
        let folder = fifty_syncs(4_096);
        let store = open(folder.path());
        assert_rows(&store, 50);
        assert!(!finds_damage(&store));

        let file = file_of_sled(folder.path(), stem);
        let row = || fs::read(&file).unwrap().windows(100).rposition(|it| it == [20; 100]).unwrap();
        overwrite(&file, if is_in_a_row { row() } else { 5 });
        assert!(finds_damage(&store), "{stem}");
        for number in 50..60 {
            store.insert("rows", &[number], &[number; 100]).unwrap();
            store.save_removals();
            sync(&store);
        }
        assert!(!finds_damage(&store), "{stem}");
        drop(store);
        assert_rows(&open(folder.path()), 60);
    }
}

#[test]
fn segments_that_are_filled_freed_and_reused_are_no_damage() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let store = real::open_with(folder.path(), 1 << 20).unwrap().store;
        for round in 0..10 {
            for number in 0..100 {
                store.insert("rows", &[number], &[round; 12_000]).unwrap();
            }
            sync(&store);
            assert!(!finds_damage(&store));
        }
    }
}

#[test]
fn a_start_derives_a_damaged_page_table_and_damaged_settings() {
    for stem in ["snap", "conf"] {
        let folder = fifty_syncs(4_096);
        drop(open(folder.path()));
        overwrite(&file_of_sled(folder.path(), stem), 5);
        let store = open(folder.path());
        assert_rows(&store, 50);
        assert!(finds_damage(&store), "the repair is not counted");
    }
}
