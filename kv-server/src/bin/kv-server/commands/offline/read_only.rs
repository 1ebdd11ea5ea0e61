//! Reads a data folder without changing it. The writes that open a store go to a temporary folder.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, io, process, thread};

use parking_lot::{Mutex, MutexGuard};
use raft_node::disk::Disk;
use raft_node::disk::real::Original;
use rpc_core::runtime::Runtime;
use tempfile::TempDir;

use crate::platform::path_until_removed;
use crate::process::exit::Exit;
use crate::process::runtime;
use crate::process::signals::Signals;

/// Runs `work` on a runtime of its own, with a disk that has the data in `folder`. No write reaches that folder.
///
/// From the first call on, SIGINT and SIGTERM end the process, so this is not for a node.
pub(crate) fn with_copy<T>(
    folder: &Path,
    work: impl AsyncFnOnce(&Runtime, &Disk) -> Result<T, Exit>,
) -> Result<T, Exit> {
    with_copy_of(Original::lock(folder)?, folder, work)
}

/// As [`with_copy`], for a folder that the caller has locked.
pub(super) fn with_copy_of<T>(
    original: Original,
    folder: &Path,
    work: impl AsyncFnOnce(&Runtime, &Disk) -> Result<T, Exit>,
) -> Result<T, Exit> {
    let unusable = |error| Exit::Folder { folder: folder.to_owned(), error };
    let scratch = make_scratch(&original, folder).map_err(unusable)?;
    let opened = File::open(scratch.path()).map_err(unusable)?;
    let path = path_until_removed(&opened).unwrap_or_else(|| scratch.path().to_owned());
    remove_at_signal(scratch.path()).map_err(unusable)?;

    let done = runtime::run(async |runtime| {
        let disk = original.open_copy(&path).map_err(Exit::Disk)?;
        work(&runtime, &disk).await
    });
    // If a signal has removed the copy under the work, the data seemed damaged. This then waits for the end of the process.
    drop(current_scratch());
    done
}

/// Creates a private folder in the first place that has room.
fn make_scratch(original: &Original, folder: &Path) -> io::Result<TempDir> {
    let make_in = |place: &Path| {
        original.check_room(place)?;
        tempfile::Builder::new()
            .prefix("kv-server-copy-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(place)
    };
    let preferred = env::temp_dir();
    let error = match make_in(&preferred) {
        Ok(scratch) => return Ok(scratch),
        Err(error) => error,
    };

    // In a container, the volume with the data may be the only place that can be written.
    let others = [Path::new("/var/tmp"), Path::new("/dev/shm"), &folder.join(".."), folder];
    others.into_iter().find_map(|place| make_in(place).ok()).ok_or_else(|| {
        io::Error::other(format!(
            "reading it needs a temporary copy of its index, and {} cannot take that ({error}): name another directory in TMPDIR",
            preferred.display()
        ))
    })
}

/// Has `scratch`, which holds data of clients, removed if a signal ends the process. A thread waits for the signal,
/// because the command blocks its own.
fn remove_at_signal(scratch: &Path) -> io::Result<()> {
    let has_thread = current_scratch().replace(scratch.to_owned()).is_some();
    if has_thread {
        return Ok(());
    }

    let tokio = runtime::single_thread()?;
    let mut signals = tokio.block_on(async { Signals::of_terminal() })?;
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let signal = tokio.block_on(signals.next());
        let current = current_scratch();
        if let Some(scratch) = &*current {
            // The command may create a file meanwhile.
            while fs::remove_dir_all(scratch)
                .is_err_and(|error| error.kind() == io::ErrorKind::DirectoryNotEmpty)
            {}
        }
        process::exit(signal.exit_code().into());
    })?;
    Ok(())
}

/// Returns the folder that a signal removes. After a signal, it stays locked until the process has ended.
fn current_scratch() -> MutexGuard<'static, Option<PathBuf>> {
    static CURRENT: Mutex<Option<PathBuf>> = Mutex::new(None);
    CURRENT.lock()
}
