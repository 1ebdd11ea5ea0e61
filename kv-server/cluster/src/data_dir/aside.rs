//! Moves the data of a node into `set-aside-N` inside its directory, which may be the root of a volume, and back.
//!
//! The files move to a temporary directory one by one, which gets its name last. No storage opens while that directory exists, so no
//! node ever runs with a part of its data. Files of other programs stay where they are. The caller holds the lock.

use std::io;

use super::names::{
    self, AWAITS_RESTORE, BALLAST, LOCK, MARK_RECORD, MEMBER, MOVING, TAKEOVER_RECORD, UNASKED, UNFINISHED,
    inside,
};
use super::records::{Forcing, Takeover};
use super::volume::Volume;

/// Party that sets data aside. Only an operator gives it up by that.
#[derive(Clone, Copy)]
pub(super) enum By {
    Node,
    Operator,
}

/// Begins a move, which the next start or command completes.
pub(super) fn begin(volume: &dyn Volume) -> io::Result<()> {
    // This makes room on a full disk.
    volume.remove(BALLAST)?;
    volume.create_dir(MOVING)
}

/// Sets the data aside, or completes that. Returns the name of its directory, which is a data directory too.
pub(super) fn set_aside(volume: &dyn Volume, by: By) -> io::Result<String> {
    begin(volume)?;
    let moved = volume.list(MOVING)?;
    // A script may have made a new `member/` since an interruption.
    for name in movable(volume, by)?.iter().filter(|name| *name != MEMBER || !moved.contains(name)) {
        volume.rename(name, &inside(MOVING, name))?;
    }

    match by {
        By::Node => volume.write(&inside(MOVING, UNASKED), "")?,
        By::Operator => volume.remove(&inside(MOVING, UNASKED))?,
    }
    let name = next_name(volume)?;
    volume.rename(MOVING, &name)?;
    Ok(name)
}

/// Moves the data in `aside` back into a directory without storage. After an interruption, it is on its way aside again.
pub(super) fn put_back(volume: &dyn Volume, aside: &str) -> io::Result<()> {
    let present = volume.list("")?;
    assert!(!present.iter().any(|name| names::is_storage(name)), "two storages must not mix");
    volume.rename(aside, MOVING)?;
    for name in volume.list(MOVING)? {
        if [UNASKED, LOCK, BALLAST].contains(&name.as_str()) {
            volume.remove(&inside(MOVING, &name))?;
        } else if !present.contains(&name) {
            volume.rename(&inside(MOVING, &name), &name)?;
        }
    }
    if volume.list(MOVING)?.is_empty() { volume.remove(MOVING) } else { volume.rename(MOVING, aside) }
}

/// Deletes a storage that has never served, and whose source is still there.
pub(super) fn discard(volume: &dyn Volume) -> io::Result<()> {
    volume.remove(BALLAST)?;
    let storage: Vec<String> = volume.list("")?.into_iter().filter(|name| names::is_storage(name)).collect();
    if !storage.is_empty() && volume.size(UNFINISHED).is_none() {
        volume.write(UNFINISHED, "")?;
    }
    for name in storage {
        volume.remove(&name)?;
    }
    volume.remove(UNFINISHED)
}

/// Returns the names that go aside.
pub(super) fn movable(volume: &dyn Volume, by: By) -> io::Result<Vec<String>> {
    // A forced start replaces only the storage.
    let is_forced = matches!(Forcing::read(volume)?, Forcing::Begun(_));
    let is_imported = Takeover::read(volume)?.record().is_some();
    let mut found = volume.list("")?;
    found.retain(|name| match name.as_str() {
        MEMBER => !is_forced && volume.size(TAKEOVER_RECORD).is_none(),
        // Imported files stay, and stand for the copy that the node gets from its cluster.
        MARK_RECORD => !is_forced && !is_imported,
        // Only an operator calls a restore off.
        AWAITS_RESTORE => matches!(by, By::Operator),
        name => name == UNFINISHED || names::is_storage(name),
    });
    Ok(found)
}

pub(super) fn next_name(volume: &dyn Volume) -> io::Result<String> {
    let last = volume.list("")?.iter().filter_map(|name| names::aside_number(name)).max();
    Ok(names::aside(last.unwrap_or(0).saturating_add(1)))
}
