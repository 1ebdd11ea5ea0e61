//! Parents and children among the processes of the machine.

use std::collections::{BTreeMap, VecDeque};

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// Descendant of this process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process {
    pub(crate) id: Pid,
    /// Child of this process that it is, or descends from.
    pub(crate) root: Pid,
    pub(crate) group: Group,
}

/// Number of a process group in the system's list. It is no [`Pid`], because the group may have none in our PID namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Group(pub(super) i32);

/// Process in the system's list. Its numbers may be those of an outer PID namespace, and its id is that of ours.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    pub(super) number: i32,
    pub(super) parent: i32,
    pub(super) id: Pid,
    pub(super) group: Group,
}

/// Returns the descendants of the process with this number, parents first.
pub(super) fn descendants_of(ancestor: i32, all: impl Iterator<Item = Listed>) -> Vec<Process> {
    let mut children: BTreeMap<i32, Vec<Listed>> = BTreeMap::new();
    for listed in all {
        children.entry(listed.parent).or_default().push(listed);
    }

    let mut found = Vec::new();
    let mut parents = VecDeque::from([(ancestor, None)]);
    while let Some((parent, root)) = parents.pop_front() {
        for child in children.remove(&parent).unwrap_or_default() {
            let root = root.unwrap_or(child.id);
            found.push(Process { id: child.id, root, group: child.group });
            parents.push_back((child.number, Some(root)));
        }
    }
    found
}

/// Returns whether this process has a child that it has not reaped.
pub(crate) fn has_children() -> bool {
    waitid(WaitId::All, WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT).is_ok()
}
