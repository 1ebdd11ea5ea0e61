//! Makes each write of sled durable before it returns. This is an internal crate of `raft-node`.
//!
//! On Linux, sled 0.34.7 treats a write as stable after `sync_file_range`, which flushes neither the size of
//! the file nor the cache of the disk. It then overwrites or truncates the segments that the write replaces.
//! A power cut can keep the second step and lose the first, which destroys data that was synced long ago.
//!
//! With `O_DSYNC`, sled's assumption holds. sled has no setting for that flag, and Linux cannot add it to an
//! open file. So the file is opened again, and the new descriptor takes the number of sled's. That needs the
//! only unsafe block of the workspace.
//!
//! On macOS, `O_DSYNC` does not flush the cache of the disk. But there sled follows each write with `File::sync_all`, which
//! is `F_FULLFSYNC`. The flag still makes a write report its own error, which a sync of another thread could consume.

mod platform;

use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

use rustix::fs::{FlockOperation, Mode, OFlags, Stat, fcntl_getfl, flock, fstat, open, stat};
use rustix::process::{Resource, getrlimit};

/// Makes all later writes of `db` to its file synchronous. Earlier ones still need a flush and a sync.
///
/// sled's lock on the file is released for a moment, so the caller must keep other users away by a lock of
/// its own. Nothing else in this process may have the file open for writing.
///
/// # Errors
/// Fails if the file cannot be opened or locked. `db` must then be dropped.
pub fn make_writes_durable(db: &sled::Db) -> io::Result<()> {
    let path = db.context.get_path().join("db");
    let mut descriptor = find_writer(&stat(&path)?)?;
    let synchronous = File::from(open(&path, OFlags::RDWR | OFlags::DSYNC | OFlags::CLOEXEC, Mode::empty())?);

    // The lock belongs to the open file, not to the number. It must last until sled's last thread has ended.
    flock(&*descriptor, FlockOperation::Unlock)?;
    synchronous.try_lock()?;

    // The exchange is atomic, so sled's threads may be running. They pass an offset with each read and write.
    platform::redirect(&mut descriptor, &synchronous)
}

/// Returns the descriptor through which this process writes to `file`. It stays the property of its owner.
///
/// Tries the numbers in order, because `/proc` may not be mounted. The kernel assigns the lowest free number,
/// so the search is short.
fn find_writer(file: &Stat) -> io::Result<ManuallyDrop<OwnedFd>> {
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| RawFd::try_from(limit).ok());
    for number in 0..limit.unwrap_or(RawFd::MAX) {
        #[expect(unsafe_code, reason = "sled does not expose its descriptor")]
        // SAFETY: The descriptor is never closed here. Until it is known to be sled's, only its status is
        // read, which affects no owner and fails with `EBADF` for a free number. sled's own descriptor stays
        // open while the caller borrows the database, and refers to the same file afterwards.
        let descriptor = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(number) });
        // The file is compared first: a number that refers to it is not closed and reused in between.
        let is_same_file =
            fstat(&*descriptor).is_ok_and(|found| found.st_dev == file.st_dev && found.st_ino == file.st_ino);
        if is_same_file && fcntl_getfl(&*descriptor).is_ok_and(|flags| flags.contains(OFlags::RDWR)) {
            return Ok(descriptor);
        }
    }
    Err(io::Error::other("the descriptor of the database file was not found"))
}
