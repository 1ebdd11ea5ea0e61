//! Renewal of a database whose files are damaged, or whose last sync failed: its contents are written to new files.
//!
//! After a failed sync, the kernel may return blocks of the old file that would be lost in a power failure (see [`crate::real::system::lock`]).
//! Therefore the kernel is made to read the file from the disk again. The result is the state after a power
//! failure, and the journal has all later changes. Not every file system drops its cache on request, so the
//! old file is not used any further.
//!
//! The new files replace the old ones by plain renames, because NFS and older ZFS cannot exchange two folders. `sled/` is a
//! complete database after each step: sled derives a missing page table from its file.

use std::fs;
use std::io;
use std::path::Path;

use super::engine::Engine;
use super::sled_db::SledDb;
use super::sled_files::reread;
use crate::real::system::ballast;
use crate::real::system::error::OpenError;
use crate::real::system::folder::{space, sync_new};
use crate::real::system::lock::Lock;
use crate::real::system::os::OsFolder;
use crate::real::system::seams::Folder;

/// Folder of the new database while it is written.
pub(crate) const FOLDER: &str = "sled.renewed";
/// Its name in `sled/` once it is complete and durable, while its files move into place.
const COMPLETE: &str = "renewed";
/// Number of bytes copied between two syncs of the new database.
const COPIED_SIZE: usize = 16 * 1024 * 1024;

/// Completes or removes an interrupted renewal in `folder`, and renews the database if its last sync
/// failed.
///
/// # Errors
/// See [`OpenError`]. The old database is kept until the new one is durable.
pub(crate) fn renew_if_needed(folder: &Path, lock: &Lock) -> Result<(), OpenError> {
    let failed = |error| OpenError::of(folder, error);
    let (old, new) = (folder.join("sled"), folder.join(FOLDER));
    if new.exists() {
        fs::remove_dir_all(&new).map_err(failed)?;
    }
    move_into_place(&old).map_err(failed)?;
    if !lock.has_failed_sync().map_err(failed)? || !old.join("db").exists() {
        return lock.set_failed_sync(false).map_err(failed);
    }
    make_space(folder, old.join("db").metadata().map_err(failed)?.len())?;
    tracing::warn!(folder = %folder.display(), "the last sync of the database failed: it is written again");
    reread(&old.join("db")).map_err(failed)?;
    copy(&Engine::open(&old, lock.clone())?, &Engine::open(&new, lock.clone())?).map_err(failed)?;
    replace(folder).and_then(|()| lock.set_failed_sync(false)).map_err(failed)
}

/// Renews a database that is in use. No save may be running. Readers can keep their handles of the old one, which has the
/// same rows until the next save.
///
/// # Errors
/// `InvalidData` if a damaged page is needed, and is not in sled's cache.
pub(super) fn renew_open(engine: &Engine) -> io::Result<()> {
    let old = engine.db();
    let Some((folder, lock)) = old.folder() else { return Ok(()) };
    copy(engine, &Engine::open(&folder.join(FOLDER), lock.clone()).map_err(io::Error::other)?)?;
    replace(folder)?;
    // sled remembers its path, so the copy is opened again under the final name.
    engine.replace(SledDb::open(&folder.join("sled"), lock.clone()).map_err(io::Error::other)?);
    Ok(())
}

/// Checks that [`renew_open`] would leave the reserve of the disk alone.
pub(super) fn check_space(engine: &Engine) -> io::Result<()> {
    let Some(found) = engine.db().folder().map(|(folder, _)| space(folder)).transpose()? else {
        return Ok(());
    };
    let needed = engine.file_size()? + found.reserve();
    if found.free < needed {
        let reason = format!("sled/ is damaged, and writing it again needs {needed} free bytes");
        return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
    }
    Ok(())
}

/// Puts the new database in the place of the old one.
fn replace(folder: &Path) -> io::Result<()> {
    commit(folder)?;
    move_into_place(&folder.join("sled"))
}

/// Makes the new database the one that the next start uses.
fn commit(folder: &Path) -> io::Result<()> {
    let new = folder.join(FOLDER);
    let mut paths = fs::read_dir(&new)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.push(new.clone());
    paths.iter().try_for_each(|path| sync_new(&[path]))?;

    let sled = folder.join("sled");
    fs::rename(&new, sled.join(COMPLETE))?;
    sync_new(&[&sled, folder])
}

/// Moves the files of a complete new database into the folder `sled`, if there is one.
fn move_into_place(sled: &Path) -> io::Result<()> {
    while sled.join(COMPLETE).try_exists()? {
        move_one_step(sled)?;
    }
    Ok(())
}

/// Makes one durable change, which follows from the files alone. So a start continues wherever a crash has left off.
fn move_one_step(sled: &Path) -> io::Result<()> {
    let new = sled.join(COMPLETE);
    if new.join("db").try_exists()? {
        // A page table and blobs fit only their own file, so the old ones go before it, and the new ones come after it.
        match first_name(sled, |name| name.starts_with("snap.") || name == "blobs")? {
            Some(name) if name == "blobs" => fs::remove_dir_all(sled.join(name))?,
            Some(name) => fs::remove_file(sled.join(name))?,
            None => fs::rename(new.join("db"), sled.join("db"))?,
        }
    } else if let Some(name) = first_name(&new, |_| true)? {
        fs::rename(new.join(&name), sled.join(&name))?;
    } else {
        fs::remove_dir(&new)?;
        return sync_new(&[sled]);
    }
    sync_new(&[sled, &new])
}

/// Returns the first name in `folder` that is wanted.
fn first_name(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Option<String>> {
    Ok(OsFolder(folder.to_owned()).names()?.into_iter().filter(|name| is_wanted(name)).min())
}

/// Checks that there is space for a copy of `needed` bytes, and gives up the ballast if that helps. Without the
/// space, the folder is not opened: a power cut would destroy a database that continues in the old file.
fn make_space(folder: &Path, needed: u64) -> Result<(), OpenError> {
    let failed = |error| OpenError::of(folder, error);
    let free = space(folder).map_err(failed)?.free;
    if needed <= free {
        return Ok(());
    }
    if needed <= free + ballast::size(folder) {
        return ballast::drop(folder).map_err(failed);
    }
    Err(OpenError::NoSpace { folder: folder.to_owned(), free, needed })
}

/// Copies all rows of `old` into `new`, which is empty, and makes them durable.
fn copy(old: &Engine, new: &Engine) -> io::Result<()> {
    let mut size = 0;
    for name in old.run(|db| Ok(db.names()))? {
        let (mut rows, tree) =
            (old.run(|db| Ok(db.open(&name)?.range(&[], None)))?, new.run(|db| db.open(&name))?);
        while let Some((key, value)) = old.run(|_| rows.next().transpose())? {
            size += key.len() + value.len();
            new.run(|_| tree.set(&key, Some(&value)))?;
            if size >= COPIED_SIZE {
                new.sync()?;
                size = 0;
            }
        }
    }
    new.sync()
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::iter;
    use std::ops::Range;
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;
    use crate::Store;
    use crate::real::store::JournaledStore;
    use crate::real::{Original, open_with};

    /// A journal file of this size is full after about ten syncs.
    const JOURNAL_SIZE: u64 = 64 * 1024;
    const BLOCK_SIZE: usize = 4096;

    /// Writes rows until a sync fails. Returns the number of durable rows.
    fn write(store: &dyn Store, numbers: Range<u32>) -> u32 {
        for number in numbers.clone() {
            let written = store.insert("rows", &number.to_be_bytes(), &[number as u8; 1_000]);
            if written.is_err() || number % 4 == 3 && store.sync().now_or_never().unwrap().is_err() {
                return number / 4 * 4;
            }
        }
        numbers.end
    }

    #[test]
    fn a_database_whose_sync_has_failed_is_not_used_without_space_for_its_copy() {
        let folder = tempfile::tempdir().unwrap();
        write(&*open_with(folder.path(), JOURNAL_SIZE).unwrap().store, 0..100);
        let lock = Lock::take(folder.path()).unwrap();
        lock.set_failed_sync(true).unwrap();
        // The file is sparse, and only seems larger than its disk.
        let file = File::options().write(true).open(folder.path().join("sled/db")).unwrap();
        let size = file.metadata().unwrap().len();
        file.set_len(2 * space(folder.path()).unwrap().free + (1 << 30)).unwrap();

        let refused = renew_if_needed(folder.path(), &lock);
        assert!(matches!(refused, Err(OpenError::NoSpace { .. })), "{refused:?}");
        assert!(lock.has_failed_sync().unwrap());

        file.set_len(size).unwrap();
        renew_if_needed(folder.path(), &lock).unwrap();
        assert!(!lock.has_failed_sync().unwrap());
    }

    #[test]
    fn a_crash_after_any_step_of_the_replacement_loses_nothing() {
        let has_all_rows =
            |store: &dyn Store| (0..200u32).all(|it| store.get("rows", &it.to_be_bytes()).unwrap().is_some());
        for step_count in 0.. {
            let folder = tempfile::tempdir().unwrap();
            let sled = folder.path().join("sled");
            write(&*open_with(folder.path(), JOURNAL_SIZE).unwrap().store, 0..200);
            let lock = Lock::take(folder.path()).unwrap();
            let engine = |path: &Path| Engine::open(path, lock.clone()).unwrap();
            copy(&engine(&sled), &engine(&folder.path().join(FOLDER))).unwrap();
            drop(lock);

            commit(folder.path()).unwrap();
            for _ in 0..step_count {
                move_one_step(&sled).unwrap();
            }
            let is_done = !sled.join(COMPLETE).exists();

            // The commands for stopped nodes take the files as they are.
            let scratch = tempfile::tempdir().unwrap();
            let seen = Original::lock(folder.path()).unwrap().open_copy(scratch.path()).unwrap();
            assert!(has_all_rows(&*seen.store), "a copy after {step_count} steps");
            drop(seen);
            assert!(
                has_all_rows(&*open_with(folder.path(), JOURNAL_SIZE).unwrap().store),
                "{step_count} steps"
            );
            assert!(!sled.join(COMPLETE).exists());
            if is_done {
                break;
            }
        }
    }

    /// The blocks of the failed sync never reach the disk, although the kernel considers them written.
    #[test]
    fn a_failed_sync_a_restart_and_a_power_cut_lose_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("sled/db");
        write(&*open_with(folder.path(), JOURNAL_SIZE).unwrap().store, 0..2_000);
        let before = fs::read(&path).unwrap();

        let mut db = SledDb::open(&folder.path().join("sled"), Lock::take(folder.path()).unwrap()).unwrap();
        db.file = File::open("/dev/null").unwrap();
        let engine = Engine::new(Box::new(db));
        let store = Arc::new(JournaledStore::open(engine, folder.path(), JOURNAL_SIZE).unwrap());
        let durable = write(&*store, 2_000..4_000);
        assert!((2_001..4_000).contains(&durable), "{durable}");
        drop(store);
        let failed = fs::read(&path).unwrap();

        write(&*open_with(folder.path(), JOURNAL_SIZE).unwrap().store, 5_000..5_400);
        let mut left = fs::read(&path).unwrap();
        for (number, block) in left.chunks_mut(BLOCK_SIZE).enumerate() {
            let old = |content: &[u8]| content.chunks(BLOCK_SIZE).nth(number).map(<[u8]>::to_vec);
            let (before, failed) = (old(&before), old(&failed));
            if before != failed && failed.is_some_and(|failed| failed == *block) {
                let before = before.unwrap_or_default().into_iter().chain(iter::repeat(0));
                block.iter_mut().zip(before).for_each(|(byte, before)| *byte = before);
            }
        }
        fs::write(&path, left).unwrap();

        let store = open_with(folder.path(), JOURNAL_SIZE).unwrap().store;
        for number in (0..durable).chain(5_000..5_400) {
            let value = store.get("rows", &number.to_be_bytes()).unwrap();
            assert!(value.is_some_and(|value| value[..] == [number as u8; 1_000]), "row {number}");
        }
    }
}
