//! Simulated data folder: small files, folders, and storages. The power can fail, or the disk fill up, at any change.

pub(super) mod etcd;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_server::offline;
use kv_server_cluster::data_dir::names::{DATABASE, FILES, MEMBER, MOVING, UNFINISHED, inside};
use kv_server_cluster::data_dir::{DataDir, DiskSpace, Volume};
use parking_lot::{Mutex, MutexGuard};
use raft_node::disk::real::OpenError;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::disk::{Disk, Files};
use raft_node::startup::History;
use rpc_core::sim::World;

use self::etcd::EtcdFiles;

/// Data folder of one machine. Clones are handles to the same one.
#[derive(Clone)]
pub(crate) struct SimVolume {
    world: World,
    tree: Arc<Mutex<Tree>>,
    /// Its storages have the journal of a real disk.
    has_journal: bool,
}

/// Fault that strikes at a change of the folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mishap {
    PowerCut,
    DiskFull,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Trap {
    #[default]
    Off,
    /// The mishap strikes after this number of changes.
    Set(Mishap, u64),
    /// The mishap lasts until the trap is turned off.
    Sprung(Mishap),
}

#[derive(Clone, Default)]
struct Tree {
    entries: BTreeMap<String, Entry>,
    /// Serves as the clock of the file system.
    change_count: u64,
    trap: Trap,
}

#[derive(Clone)]
struct Entry {
    content: Content,
    modified: u64,
}

#[derive(Clone)]
enum Content {
    Folder,
    Text(String),
    /// It lies under [`FILES`], and opens only together with [`SECOND_PART`], as a real one consists of several names.
    Storage(SimDisk),
}

impl SimVolume {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), tree: Arc::default(), has_journal: false }
    }

    pub(crate) fn with_journal(world: &World) -> Self {
        Self { has_journal: true, ..Self::new(world) }
    }

    pub(crate) fn folder(&self) -> DataDir {
        DataDir::new(self.clone())
    }

    /// Returns an image of the folder of a stopped machine.
    pub(super) fn copy(&self) -> Self {
        let mut tree = Tree { trap: Trap::Off, ..self.tree().clone() };
        for entry in tree.entries.values_mut() {
            if let Content::Storage(disk) = &mut entry.content {
                *disk = disk.copy();
            }
        }
        Self { tree: Arc::new(Mutex::new(tree)), ..self.clone() }
    }

    /// Loses what a power cut can lose.
    pub(crate) fn crash(&self) {
        for entry in self.tree().entries.values() {
            if let Content::Storage(disk) = &entry.content {
                disk.crash();
            }
        }
    }

    pub(crate) fn trap(&self) -> Trap {
        self.tree().trap
    }

    pub(crate) fn set_trap(&self, trap: Trap) {
        self.tree().trap = trap;
    }

    /// Returns the node's storage, which is created if there is none.
    pub(crate) fn own_storage(&self) -> Result<SimDisk, OpenError> {
        if [FILES, SECOND_PART, MOVING, UNFINISHED].iter().all(|name| self.modified(name).is_none()) {
            self.new_storage().map_err(unusable)?;
        }
        self.whole_storage("")
    }

    pub(super) fn etcd(&self) -> Option<EtcdFiles> {
        serde_json::from_str(&self.read(DATABASE).ok()??).ok()
    }

    /// Writes the files of etcd, as another program does.
    pub(super) fn put_etcd(&self, files: &EtcdFiles) {
        let text = serde_json::to_string(files).expect("numbers and text are JSON");
        self.tree().insert(DATABASE, Content::Text(text));
    }

    /// Does what `etcdutl defrag` does.
    pub(super) fn defragment_etcd(&self) {
        if let Some(files) = self.etcd() {
            self.put_etcd(&EtcdFiles { is_defragmented: true, ..files });
        }
    }

    /// Replaces `member/` with the one in `image`.
    pub(super) fn put_member_of(&self, image: &Self) {
        let member = image.tree().clone().take(MEMBER);
        self.delete(MEMBER);
        self.tree().entries.extend(member);
    }

    /// Returns the folder that `kv-server recover` names if it refuses the set-aside folder `name`.
    pub(super) async fn newer_than(&self, name: &str) -> Option<String> {
        let state = self.folder().state().ok()?;
        let mut later = Vec::new();
        for other in state.served_after(name) {
            later.push((other, self.history(other).await));
        }
        DataDir::newer_than(self.history(name).await.as_ref(), later).map(str::to_owned)
    }

    async fn history(&self, folder: &str) -> Option<History> {
        offline::history(&self.world.observer(), &self.copy().open(folder).ok()?).await.ok()
    }

    /// Returns all paths, and what a start would see.
    pub(super) fn describe(&self) -> String {
        let paths: Vec<String> = self.tree().entries.keys().cloned().collect();
        format!("{paths:?} {:?} {:?}", self.etcd(), self.copy().folder().state())
    }

    /// Does what `rm -rf` does.
    pub(crate) fn delete(&self, path: &str) {
        self.tree().take(path);
    }

    fn new_storage(&self) -> io::Result<SimDisk> {
        let disk = if self.has_journal {
            SimDisk::with_journal(self.world.fork_random(), SimDiskOptions::default())
        } else {
            empty_disk(&self.world)
        };
        let mut tree = self.change(true)?;
        tree.insert(FILES, Content::Storage(disk.clone()));
        tree.insert(SECOND_PART, Content::Folder);
        Ok(disk)
    }

    fn storage(&self, folder: &str) -> Option<SimDisk> {
        match &self.tree().entries.get(&inside(folder, FILES))?.content {
            Content::Storage(disk) => Some(disk.clone()),
            _ => None,
        }
    }

    fn whole_storage(&self, folder: &str) -> Result<SimDisk, OpenError> {
        let has = |name| self.modified(&inside(folder, name)).is_some();
        let is_whole = has(SECOND_PART) && !has(UNFINISHED) && !has(MOVING);
        self.storage(folder)
            .filter(|_| is_whole)
            .ok_or_else(|| OpenError::Unfinished { folder: folder.into() })
    }

    /// Begins a change, unless a mishap prevents it.
    fn change(&self, needs_space: bool) -> io::Result<MutexGuard<'_, Tree>> {
        let mut tree = self.tree();
        if let Trap::Set(mishap, left) = tree.trap {
            tree.trap = left.checked_sub(1).map_or(Trap::Sprung(mishap), |left| Trap::Set(mishap, left));
        }
        match tree.trap {
            Trap::Sprung(Mishap::PowerCut) => Err(io::Error::other("the power has failed")),
            Trap::Sprung(Mishap::DiskFull) if needs_space => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(tree),
        }
    }

    fn tree(&self) -> MutexGuard<'_, Tree> {
        self.tree.lock()
    }
}

impl Tree {
    fn insert(&mut self, path: &str, content: Content) {
        self.change_count += 1;
        let modified = self.change_count;
        for (end, _) in path.match_indices('/') {
            self.entries
                .entry(path[..end].to_owned())
                .or_insert(Entry { content: Content::Folder, modified });
        }
        self.entries.insert(path.to_owned(), Entry { content, modified });
    }

    /// Removes a path and all below it.
    fn take(&mut self, path: &str) -> Vec<(String, Entry)> {
        let below = format!("{path}/");
        self.entries.extract_if(.., |it, _| it == path || it.starts_with(&below)).collect()
    }
}

impl Volume for SimVolume {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let prefix = inside(folder, "");
        let tree = self.tree();
        let below = tree.entries.keys().filter_map(|path| path.strip_prefix(&prefix));
        Ok(below.filter(|name| !name.contains('/')).map(str::to_owned).collect())
    }

    fn size(&self, file: &str) -> Option<u64> {
        Some(self.read(file).ok()??.len() as u64)
    }

    fn modified(&self, path: &str) -> Option<Duration> {
        Some(Duration::from_secs(self.tree().entries.get(path)?.modified))
    }

    fn read(&self, file: &str) -> io::Result<Option<String>> {
        match self.tree().entries.get(file).map(|entry| &entry.content) {
            Some(Content::Text(text)) => Ok(Some(text.clone())),
            Some(_) => Err(io::ErrorKind::IsADirectory.into()),
            None => Ok(None),
        }
    }

    fn write(&self, file: &str, text: &str) -> io::Result<()> {
        self.change(true)?.insert(file, Content::Text(text.to_owned()));
        Ok(())
    }

    fn create_dir(&self, folder: &str) -> io::Result<()> {
        if self.modified(folder).is_none() {
            self.change(true)?.insert(folder, Content::Folder);
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut tree = self.change(false)?;
        assert!(
            tree.entries.contains_key(from) && !tree.entries.contains_key(to),
            "{from} moves to a free {to}"
        );
        for (path, entry) in tree.take(from) {
            tree.entries.insert(format!("{to}{}", &path[from.len()..]), entry);
        }
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        if self.modified(path).is_some() {
            self.change(false)?.take(path);
        }
        Ok(())
    }

    fn lock(&self) -> Result<Box<dyn Send>, OpenError> {
        // A machine runs one process at a time.
        Ok(Box::new(()))
    }

    fn files(&self, folder: &str) -> Option<Arc<dyn Files>> {
        Some(self.storage(folder)?.files(&self.world.observer()))
    }

    fn open(&self, folder: &str) -> Result<Disk, OpenError> {
        Ok(self.whole_storage(folder)?.open(&self.world.observer()))
    }

    fn create(&self) -> Result<Disk, OpenError> {
        assert!(self.storage("").is_none() || self.size(UNFINISHED).is_some(), "no data is overwritten");
        self.write(UNFINISHED, "").map_err(unusable)?;
        Ok(self.new_storage().map_err(unusable)?.open(&self.world.observer()))
    }

    fn usage(&self, _folder: &str) -> io::Result<u64> {
        Ok(0)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let free = if self.trap() == Trap::Sprung(Mishap::DiskFull) { 0 } else { 1 << 30 };
        Ok(DiskSpace { free, empty_node: 1 << 20 })
    }

    fn etcd_version(&self) -> Option<String> {
        Some(self.etcd()?.version())
    }

    fn etcd_contents(&self) -> Option<String> {
        Some(self.etcd()?.contents())
    }

    fn is_etcd_restored(&self) -> bool {
        self.etcd().is_some_and(|files| files.is_restored)
    }
}

pub(super) fn empty_disk(world: &World) -> SimDisk {
    // Syncs take long enough for messages and power cuts to fall into them.
    SimDisk::new(
        world.fork_random(),
        SimDiskOptions { sync_time_max: Duration::from_millis(8), ..SimDiskOptions::default() },
    )
}

fn unusable(error: io::Error) -> OpenError {
    OpenError::Unusable { folder: PathBuf::new(), error }
}

const SECOND_PART: &str = "sled";
