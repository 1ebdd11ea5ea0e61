//! All that a node can see in its data directory.

use std::io;

use raft_node::offline::{self, Glance};
use raft_node::startup::History;

use super::mark::{self, Marking};
use super::names::{
    self, AWAITS_RESTORE, IMPORT_TAG, MARK_RECORD, MEMBER, MOVING, UNASKED, UNFINISHED, inside,
};
use super::records::{Forcing, Rebuild, Record, Takeover};
use super::volume::Volume;

/// Contents of a data directory at one moment.
#[derive(Clone, Debug)]
pub struct DataDirState {
    pub(super) own: Data,
    /// Oldest first.
    pub(super) asides: Vec<Aside>,
    /// Data is on its way into a set-aside directory, so `own` may be a part of it.
    pub(super) is_moving: bool,
    pub(super) etcd: Option<EtcdFiles>,
    /// There is no storage, and this subdirectory is a data directory of etcd. The empty name means that the directory is etcd's `member/`.
    pub(super) misplaced_etcd: Option<String>,
    pub(super) mark: Marking,
    pub(super) takeover: Takeover,
    pub(super) forcing: Forcing,
    pub(super) awaits_restore: bool,
}

/// Storage of a node.
#[derive(Clone, Debug)]
pub(super) enum Data {
    Missing,
    /// An import, a restore or a recovery was interrupted.
    Unfinished,
    /// It has no identity, as after a power cut in its first start.
    Nameless,
    /// Its identity cannot be read, so it may have anything.
    Unreadable,
    Node(Box<Glance>),
}

/// Directory `set-aside-N`.
#[derive(Clone, Debug)]
pub(super) struct Aside {
    pub(super) name: String,
    pub(super) data: Data,
    /// The node has set it aside, and not an operator.
    pub(super) is_unasked: bool,
    /// The mark in `member/` stands for it.
    pub(super) is_marked: bool,
    /// Set if the node has given it up because of damage, without an order.
    pub(super) rebuild: Option<Rebuild>,
}

/// Data of etcd in `member/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EtcdFiles {
    /// It is as the node has imported it. A part that is gone does not count.
    Imported,
    /// It has changed since the node last marked or imported `member/`.
    Arrived { is_restored: bool },
    /// The node has no record of `member/`, so only the times of the files hint at which came first.
    Unrecorded { is_restored: bool, looks_newer: bool },
}

impl DataDirState {
    pub(super) fn read(volume: &dyn Volume) -> io::Result<Self> {
        let names = volume.list("")?;
        let has = |name: &str| names.iter().any(|it| it == name);
        let own = Data::read(volume, "");
        let takeover = Takeover::read(volume)?;
        let has_files = has_etcd(volume, MEMBER);
        let mark = match if has_files { mark::look_among_etcd(volume)? } else { mark::look(volume)? } {
            // The record of the takeover already shows that etcd's files are gone.
            Marking::Deleted { .. } if takeover.record().is_some() => Marking::Absent,
            mark => mark,
        };
        let etcd = has_files.then(|| EtcdFiles::read(volume, &takeover, mark));

        let mut numbers: Vec<u32> = names.iter().filter_map(|name| names::aside_number(name)).collect();
        numbers.sort_unstable();
        let asides = numbers.into_iter().map(|number| Aside::read(volume, names::aside(number))).collect();

        let mut subdirs = names.iter().filter(|name| names::aside_number(name).is_none() && *name != MOVING);
        let misplaced_etcd = match own {
            Data::Missing if has_etcd(volume, "") => Some(String::new()),
            Data::Missing => subdirs.find(|name| has_etcd(volume, &inside(name, MEMBER))).cloned(),
            _ => None,
        };
        Ok(Self {
            own,
            asides,
            is_moving: has(MOVING),
            etcd,
            misplaced_etcd,
            mark,
            takeover,
            forcing: Forcing::read(volume)?,
            awaits_restore: has(AWAITS_RESTORE),
        })
    }

    /// Returns whether the directory has data of etcd, and none of a node.
    pub fn has_only_etcd(&self) -> bool {
        matches!(self.own, Data::Missing) && (self.etcd.is_some() || self.misplaced_etcd.is_some())
    }

    /// Returns whether the storage that the directory had `before` is gone, so that a node would take it for a new one.
    pub(crate) fn is_emptied_since(&self, before: &Self) -> bool {
        matches!(self.own, Data::Missing) || before.own.has_keys() && !self.own.has_keys()
    }

    /// Returns the data that has served after that in the set-aside directory `name`, newest first. The empty path is the node's own.
    pub fn served_after(&self, name: &str) -> Vec<&str> {
        let Some(position) = self.asides.iter().position(|aside| aside.name == name) else {
            return Vec::new();
        };
        let later = self.asides[position + 1..].iter().rev().filter(|aside| aside.data.has_served());
        self.own
            .has_served()
            .then_some("")
            .into_iter()
            .chain(later.map(|aside| aside.name.as_str()))
            .collect()
    }

    /// Returns the history of etcd's files, without reading them. After a takeover, they include what the node began with.
    pub(super) fn etcd_history(&self) -> History {
        let import = self.own.glance().filter(|_| !matches!(self.takeover, Takeover::Absent));
        History::unread(import.and_then(|own| own.source))
    }

    /// Returns the newest set-aside directory that may have writes of clients.
    pub(super) fn served_aside(&self) -> Option<&Aside> {
        self.asides.iter().rfind(|aside| aside.data.has_served())
    }

    /// Returns whether the keys that were set aside last may have writes of clients, unlike an import that has given way.
    pub(super) fn has_served_aside_last(&self) -> bool {
        self.asides.iter().rfind(|aside| aside.data.has_keys()).is_some_and(|aside| aside.data.has_served())
    }
}

impl Data {
    fn read(volume: &dyn Volume, dir: &str) -> Self {
        let Ok(names) = volume.list(dir) else { return Self::Unreadable };
        if names.iter().any(|name| name == UNFINISHED) {
            return Self::Unfinished;
        }
        if !names.iter().any(|name| names::is_storage(name)) {
            return Self::Missing;
        }
        match volume.files(dir).map(|files| offline::glance(&*files)) {
            None | Some(Ok(None)) => Self::Nameless,
            Some(Ok(Some(glance))) => Self::Node(Box::new(glance)),
            Some(Err(_)) => Self::Unreadable,
        }
    }

    pub(super) fn glance(&self) -> Option<&Glance> {
        match self {
            Self::Node(glance) => Some(glance),
            _ => None,
        }
    }

    pub(super) fn history(&self) -> History {
        match self {
            Self::Missing | Self::Unfinished | Self::Nameless => History::EMPTY,
            Self::Unreadable => History::unread(None),
            Self::Node(node) => node.history.clone(),
        }
    }

    /// Returns whether the storage may have writes of clients.
    pub(super) fn has_served(&self) -> bool {
        self.history().has_writes()
    }

    /// Returns whether the storage may have keys, from clients or from a restore.
    pub(super) fn has_keys(&self) -> bool {
        !History::EMPTY.compare(&self.history()).has_all()
    }
}

impl Aside {
    fn read(volume: &dyn Volume, name: String) -> Self {
        let is_unasked = volume.size(&inside(&name, UNASKED)).is_some();
        Self {
            data: Data::read(volume, &name),
            is_unasked,
            is_marked: mark::names(volume, &name),
            rebuild: Rebuild::read(volume, &name),
            name,
        }
    }
}

impl EtcdFiles {
    fn read(volume: &dyn Volume, takeover: &Takeover, mark: Marking) -> Self {
        if takeover.record().is_some_and(|record| is_imported(volume, record)) {
            return Self::Imported;
        }
        let is_restored = volume.is_etcd_restored();
        let is_compared =
            mark == Marking::Intact && takeover.record().is_some_and(|it| it.contents.is_some());
        if is_restored && volume.size(IMPORT_TAG).is_some() && !is_compared {
            // This restore was imported once, and nothing shows that another one has overwritten it.
            return Self::Unrecorded { is_restored, looks_newer: true };
        }
        if volume.size(MARK_RECORD).is_some() || !matches!(takeover, Takeover::Absent) {
            return Self::Arrived { is_restored };
        }
        let looks_newer = volume.modified(MEMBER) > volume.modified(&inside(names::FILES, "identity"));
        Self::Unrecorded { is_restored, looks_newer }
    }

    pub(super) fn is_restored(self) -> bool {
        matches!(self, Self::Arrived { is_restored: true } | Self::Unrecorded { is_restored: true, .. })
    }
}

/// Returns whether the files of etcd are those of `record`, and were not restored again.
pub(super) fn is_imported(volume: &dyn Volume, record: &Record) -> bool {
    let Some(version) = volume.etcd_version() else { return true };
    let lacks_tag = record.is_restored && volume.size(IMPORT_TAG).is_none();
    !lacks_tag
        && (version == record.version
            || record.contents.is_some() && volume.etcd_contents() == record.contents)
}

/// Returns whether `member` is a directory with data of etcd.
pub(super) fn has_etcd(volume: &dyn Volume, member: &str) -> bool {
    let database = inside(member, "snap/db");
    let has_database = volume.size(&database).is_some() && !mark::is_stand_in(volume, &database);
    // The write-ahead log may be elsewhere, and is all that is left if the database was removed.
    let log = volume.list(&inside(member, "wal")).unwrap_or_default();
    // etcd lets only its own user look inside.
    let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    let is_closed = volume.modified(member).is_some() && volume.list(member).is_err_and(is_denied);
    has_database || log.iter().any(|name| name.ends_with(".wal")) || is_closed
}
