//! Removal of snapshot files, whole or partly received. The saved state and the log depend on none, so a file stays only while
//! something uses it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use rpc_core::runtime::Instant;

use crate::disk::Files;
use crate::snapshot::{SNAPSHOTS_KEPT, SUFFIX_RECEIVING, SnapshotFile, SnapshotName};

/// Time after its last use for which a file stays. Another member may need it too, or a transfer may continue.
const UNUSED_TIME: Duration = Duration::from_secs(60);
/// The same while a transfer has not reached its end. A client may be writing to a slow pipe.
const INTERRUPTED_TIME: Duration = Duration::from_secs(600);
/// The same on a full disk, and for files of which there are [`SNAPSHOTS_KEPT`] newer ones.
const SHORT_TIME: Duration = Duration::from_secs(10);

/// Uses of the snapshot files in one directory, by name.
#[derive(Default)]
pub(super) struct Expiry(BTreeMap<String, Use>);

struct Use {
    last: Instant,
    /// Its clones show that the file is being sent to a member, or installed.
    handle: Option<SnapshotFile>,
    /// Number of clients that have read its beginning, but not its end.
    readers: usize,
    /// Size in bytes at the last check, if it is being received.
    size: u64,
}

impl Expiry {
    fn of(&mut self, name: &str, now: Instant) -> &mut Use {
        self.0.entry(name.to_owned()).or_insert(Use { last: now, handle: None, readers: 0, size: 0 })
    }

    /// Keeps a file while it has other handles than this one.
    pub(super) fn add(&mut self, file: SnapshotFile, now: Instant) {
        let used = self.of(&file.offer().name, now);
        used.last = now;
        used.handle = Some(file);
    }

    /// Returns a handle of a file that was added, unless it has been removed.
    pub(super) fn open(&mut self, name: &str, now: Instant) -> Option<SnapshotFile> {
        let used = self.0.get_mut(name)?;
        used.last = now;
        used.handle.clone()
    }

    /// Notes that a client has read `length` bytes at `offset`.
    pub(super) fn note_read(&mut self, name: &str, offset: u64, length: usize, now: Instant) {
        let used = self.of(name, now);
        used.last = now;
        used.readers += usize::from(offset == 0);
        let is_last = |file: &SnapshotFile| length > 0 && offset + length as u64 == file.offer().size;
        if used.handle.as_ref().is_some_and(is_last) {
            used.readers = used.readers.saturating_sub(1);
        }
    }

    /// Forgets the files that are no longer used, and returns their names. The state has the entries up to `applied`.
    pub(super) fn take_unused(
        &mut self,
        listed: &[Listed],
        applied: Option<u64>,
        is_disk_full: bool,
        now: Instant,
    ) -> Vec<String> {
        // A file with a handle may have been added after the listing.
        self.0.retain(|name, used| {
            listed.iter().any(|file| file.name == *name)
                || used.handle.is_some() && now < used.last + SHORT_TIME
        });
        // A received file that is ahead of the state is the only copy of its entries here.
        let awaits_install = |file: &Listed| file.finished.is_some_and(|name| Some(name.index()) > applied);
        let mut unused = Vec::new();
        for file in listed {
            let used = self.of(&file.name, now);
            if awaits_install(file)
                || used.size != file.size
                || used.handle.as_ref().is_some_and(SnapshotFile::is_shared)
            {
                used.last = now;
                used.size = file.size;
                continue;
            }

            let newer_count = listed
                .iter()
                .filter(|other| other.finished > file.finished && !awaits_install(other))
                .count();
            let is_superseded = file.finished.is_some() && newer_count >= SNAPSHOTS_KEPT;
            let is_interrupted = used.readers > 0 || file.finished.is_none();
            let time = if is_superseded && !is_interrupted {
                Duration::ZERO
            } else if is_superseded || is_disk_full {
                SHORT_TIME
            } else if is_interrupted {
                INTERRUPTED_TIME
            } else {
                UNUSED_TIME
            };
            if now >= used.last + time {
                self.0.remove(&file.name);
                unused.push(file.name.clone());
            }
        }
        unused
    }
}

/// Snapshot file in a directory.
pub(super) struct Listed {
    name: String,
    /// `None` if it is being received.
    finished: Option<SnapshotName>,
    /// Size in bytes if it is being received, and else 0.
    size: u64,
}

/// Returns the finished and the partly received snapshots.
pub(super) fn list(files: &dyn Files) -> io::Result<Vec<Listed>> {
    let mut listed = Vec::new();
    for name in files.list()? {
        let finished = SnapshotName::parse(&name);
        if finished.is_some() {
            listed.push(Listed { name, finished, size: 0 });
        } else if name.ends_with(SUFFIX_RECEIVING) {
            match files.size(&name) {
                // It has just been finished.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                size => listed.push(Listed { name, finished, size: size? }),
            }
        }
    }
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;
    use crate::disk::sim::{SimDisk, SimDiskOptions};
    use crate::snapshot::SnapshotOffer;

    const NAME: &str = "7-1-0000000000000000.snap";

    fn at(second: u64) -> Instant {
        Instant::from_nanos(second * 1_000_000_000)
    }

    /// Returns the second in which the file is removed, if that is within an hour.
    fn removed_at(expiry: &mut Expiry, applied: u64, is_disk_full: bool) -> Option<u64> {
        let listed = [Listed { name: NAME.to_owned(), finished: SnapshotName::parse(NAME), size: 0 }];
        (0..3_600)
            .find(|second| !expiry.take_unused(&listed, Some(applied), is_disk_full, at(*second)).is_empty())
    }

    fn written() -> Expiry {
        let world = World::new(1);
        let files =
            SimDisk::new(world.fork_random(), SimDiskOptions::default()).open(&world.observer()).files;
        let mut expiry = Expiry::default();
        expiry
            .add(SnapshotFile::new(files, SnapshotOffer { name: NAME.to_owned(), size: 10, crc: 0 }), at(0));
        expiry
    }

    #[test]
    fn a_file_stays_while_it_is_sent_or_ahead_of_the_state() {
        assert_eq!(removed_at(&mut Expiry::default(), 7, false), Some(60), "left by an earlier process");
        assert_eq!(removed_at(&mut Expiry::default(), 6, true), None);
        let mut expiry = written();
        let _sent = expiry.open(NAME, at(0)).unwrap();
        assert_eq!(removed_at(&mut expiry, 7, true), None);
    }

    #[test]
    fn a_client_may_pause_unless_the_disk_is_full() {
        for (read, is_disk_full, second) in [(10, false, 60), (5, false, 600), (5, true, 10)] {
            let mut expiry = written();
            expiry.note_read(NAME, 0, read, at(0));
            assert_eq!(removed_at(&mut expiry, 7, is_disk_full), Some(second));
            assert!(expiry.open(NAME, at(second)).is_none());
        }
    }

    #[test]
    fn a_partly_received_file_goes_when_it_has_stopped_growing() {
        let mut expiry = Expiry::default();
        let is_removed = |second: &u64| {
            let listed = [Listed { name: "7.part".to_owned(), finished: None, size: (*second).min(1_000) }];
            !expiry.take_unused(&listed, None, false, at(*second)).is_empty()
        };
        assert_eq!((0..3_600).find(is_removed), Some(1_600));
    }
}
