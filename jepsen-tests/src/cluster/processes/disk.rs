//! Disk of one node: a separate ext4 file system on a loop device. It can be filled, and it can lose its
//! power.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::super::ClusterError;
use super::super::program::output;
use super::cannot;

/// Size in bytes. The file is sparse.
const SIZE: u64 = 1 << 30;
/// Smallest amount of space that ext4 allocates, in bytes.
const BLOCK_SIZE: u64 = 4_096;
/// File that takes the free space of a full disk.
const FILLER: &str = "FILLER";
/// File with one byte that is changed immediately before a power cut, and must have its old value afterwards.
/// The file is allocated in advance, so the change also succeeds on a full disk.
const MARK: &str = "MARK";

#[derive(Clone, Debug)]
pub(super) struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Creates a disk and mounts it at `folder`. Its image is the file `folder.ext4`.
    pub(super) async fn new(folder: PathBuf) -> Result<Self, ClusterError> {
        let disk = Self { image: folder.with_extension("ext4"), mount: folder };
        let made = File::create_new(&disk.image).and_then(|file| file.set_len(SIZE));
        made.and_then(|()| fs::create_dir(&disk.mount))
            .map_err(|error| cannot("write", &disk.image, &error))?;
        let image = disk.image.display().to_string();
        output("mkfs.ext4", &["-q", "-F", "-m", "0", "-E", EAGER, &image], "").await?;
        disk.mount().await?;
        let marked = disk.mark(SYNCED).and_then(|file| file.sync_all());
        marked.map_err(|error| cannot("write", &disk.mount, &error))?;
        Ok(disk)
    }

    /// Returns the mount point.
    pub(super) fn folder(&self) -> &Path {
        &self.mount
    }

    /// Allocates all free space.
    pub(super) fn fill(&self) -> Result<(), ClusterError> {
        let fill = || -> io::Result<()> {
            let file = File::create(self.mount.join(FILLER))?;
            let (mut taken, mut part) = (0, SIZE);
            while part >= BLOCK_SIZE {
                match fallocate(&file, FallocateFlags::empty(), taken, part) {
                    Ok(()) => taken += part,
                    Err(Errno::NOSPC) => part /= 2,
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        };
        fill().map_err(|error| cannot("fill", &self.mount, &error))
    }

    /// Frees the space again, for good: after a power cut, an unsynced removal would be undone.
    pub(super) fn empty(&self) -> Result<(), ClusterError> {
        let removed = match fs::remove_file(self.mount.join(FILLER)) {
            // A power cut may have removed the file already.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(&self.mount)?.sync_all()),
        };
        removed.map_err(|error| cannot("empty", &self.mount, &error))
    }

    /// Cuts the power: from now on nothing is written, and all unsynced data is lost.
    ///
    /// ext4 has a mount option for this, intended for tests of its error handling. The process that uses the
    /// disk must be stopped, so that it does not notice.
    pub(super) async fn cut(&self) -> Result<(), ClusterError> {
        self.mark(CHANGED).map_err(|error| cannot("write", &self.mount, &error))?;
        output("mount", &["-o", "remount,abort", &self.mount.display().to_string()], "").await?;
        Ok(())
    }

    /// Restores the power. No file may be open.
    ///
    /// Returns whether unsynced data was lost.
    pub(super) async fn recover(&self) -> Result<bool, ClusterError> {
        output("umount", &[&self.mount.display().to_string()], "").await?;
        self.mount().await?;
        let found = fs::read(self.mount.join(MARK)).and_then(|found| {
            self.mark(SYNCED)?.sync_all()?;
            Ok(found)
        });
        found.map(|found| found == [SYNCED]).map_err(|error| cannot("read", &self.mount, &error))
    }

    fn mark(&self, byte: u8) -> io::Result<File> {
        let file = File::options().create(true).truncate(false).write(true).open(self.mount.join(MARK))?;
        file.write_all_at(&[byte], 0)?;
        Ok(file)
    }

    async fn mount(&self) -> Result<(), ClusterError> {
        let [image, mount] = [&self.image, &self.mount].map(|path| path.display().to_string());
        output("mount", &["-t", "ext4", "-o", "loop,noatime", &image, &mount], "").await?;
        Ok(())
    }
}

const SYNCED: u8 = b'0';
const CHANGED: u8 = b'1';
/// Initialize the whole file system at once, so that no kernel thread does it during a measurement.
const EAGER: &str = "lazy_itable_init=0,lazy_journal_init=0";

#[cfg(test)]
#[cfg(all(target_os = "linux", not(kv_portable)))]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::mounts;

    /// Runs this test again in a mount namespace of its own, as the command does.
    #[tokio::test]
    async fn space_that_was_freed_stays_free_after_a_power_cut() {
        if let Some(what) = mounts::missing() {
            assert!(std::env::var_os("CI").is_none(), "no disk, and under CI there must be: {what}");
            eprintln!("SKIPPED: no disk lost its power: {what}");
            return;
        }
        if !mounts::are_own() {
            let module = module_path!().split_once("::").expect("a module").1;
            let name = format!("{module}::space_that_was_freed_stays_free_after_a_power_cut");
            let program = std::env::current_exe().expect("a program");
            let again = mounts::in_namespace(Command::new(program).args(["--exact", &name])).output();
            let again = again.expect("it runs");
            let said = String::from_utf8_lossy(&again.stdout);
            assert!(again.status.success() && said.contains("1 passed"), "{said}");
            return;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let disk = Disk::new(folder.path().join("disk")).await.expect("a disk");
        disk.fill().expect("space");
        // What is already on the disk comes back if its removal is not.
        File::open(disk.folder()).and_then(|mount| mount.sync_all()).expect("a disk with power");
        disk.empty().expect("a file to remove");
        disk.cut().await.expect("a disk with power");
        disk.recover().await.expect("a disk without power");
        assert!(!disk.folder().join(FILLER).exists(), "the disk is full again");
    }
}
