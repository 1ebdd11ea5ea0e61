//! Faults of members: nodes are removed, lose their disks or find flipped bits on them, and return as new
//! members.
//!
//! Slow steps run in the background while later faults are applied. Processes are ended and started only by
//! the task that holds the `restart_lock` of the cluster.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use rpc_core::random::SeededRandom;

use super::super::operator::{Operator, PAUSE};
use super::super::{Cluster, ClusterError, status};
use super::{ProcessCluster, State, cannot};
use crate::plan::{FaultKind, Who};

/// Parts of the last log line of a node that found damage: either piece of advice, or the cause itself.
const DAMAGED: [&str; 3] = ["start it once more with --rebuild", "recover --salvage", "damaged"];
/// Part of the last log line of a node that could not be rebuilt because the other members did not serve.
const NOT_REBUILT: &str = "not rebuilt: the other members do not serve";

impl ProcessCluster {
    /// Returns those of the selected nodes that may be away: the others must remain a quorum, whatever
    /// happens to these.
    pub(super) fn spare(&self, who: &Who, leader: Option<u64>) -> Vec<u64> {
        let nodes = self.nodes();
        self.state().away.begin(who.resolve(&nodes, leader), nodes.len())
    }

    /// Runs `work` in the background.
    pub(super) fn begin(&self, work: impl Future<Output = Result<(), ClusterError>> + Send + 'static) {
        let cluster = self.clone();
        self.inner.runtime.spawn("members", async move {
            if let Err(error) = work.await {
                cluster.state().failures.push(error.to_string());
            }
        });
    }

    /// Removes `node` from the members. Once it may return, it starts with an empty folder and is added
    /// again.
    pub(super) async fn remove(self, node: u64) -> Result<(), ClusterError> {
        let Ok(status) = status(&self, &self.inner.admin, node).await else {
            // The node does not run, so its member id is unknown.
            self.state().away.end(node);
            return Ok(());
        };
        let operator = Operator::new(&self, node)?;
        operator.remove(status.id).await;
        self.count(FaultKind::Members, 1);
        while !self.state().away.returns(node) {
            self.inner.runtime.sleep(PAUSE).await;
        }
        self.start_anew(node, true).await?;
        operator.take_in(self.address(node)).await;
        self.state().away.end(node);
        Ok(())
    }

    /// Starts `node` without its data. The node then has itself replaced.
    pub(super) async fn lose(self, node: u64) -> Result<(), ClusterError> {
        self.state().rebuilding.insert(node);
        self.start_anew(node, true).await?;
        self.rebuilt(node).await?;
        self.count(FaultKind::Members, 1);
        Ok(())
    }

    /// Flips bits in the files of `node`, and starts it as before.
    pub(super) async fn flip(&self, node: u64, bits: u64) -> Result<(), ClusterError> {
        self.look(node).await;
        self.end(&[node]).await;
        let folder = self.folder(node);
        let mut random = SeededRandom::new(self.inner.runtime.random_u64());
        flip_bits(&folder, bits, &mut random).map_err(|error| cannot("flip bits in", &folder, &error))?;
        self.state().flipped.insert(node, false);
        self.spawn(node)?;
        self.obey(node).await
    }

    /// Rebuilds all nodes with flipped bits in their files.
    pub(super) fn rebuild_flipped(&self) {
        let flipped: Vec<u64> = self.state().flipped.keys().copied().collect();
        for node in flipped {
            if self.state().rebuilding.insert(node) {
                self.begin(self.clone().rebuild(node));
            }
        }
    }

    async fn rebuild(self, node: u64) -> Result<(), ClusterError> {
        self.start_anew(node, true).await?;
        self.rebuilt(node).await
    }

    /// Waits until `node`, which was started with `--rebuild`, votes.
    async fn rebuilt(&self, node: u64) -> Result<(), ClusterError> {
        loop {
            if let Ok(status) = status(self, &self.inner.admin, node).await
                && status.members.iter().any(|member| member.id == status.id && member.voter)
            {
                self.state().rebuilding.remove(&node);
                self.state().away.end(node);
                return self.obey(node).await;
            }
            // The node ends if the others do not serve; start it again, as a supervisor does.
            let has_given_up =
                !self.is_running(node) && self.state().nodes.get(&node).is_some_and(|it| it.has_given_up);
            if has_given_up {
                self.start_anew(node, false).await?;
            }
            self.inner.runtime.sleep(PAUSE).await;
        }
    }

    /// Ends the process of `node` and starts another one. If `is_emptied` is set, the data folder is removed
    /// first, unless the node detected flipped bits: then it must set the folder aside itself.
    async fn start_anew(&self, node: u64, is_emptied: bool) -> Result<(), ClusterError> {
        let _guard = self.inner.restart_lock.lock().await;
        if self.state().is_over {
            return Ok(());
        }
        self.look(node).await;
        self.end(&[node]).await;
        let has_noticed = self.state().flipped.remove(&node) == Some(true);
        let folder = self.folder(node);
        if is_emptied && !has_noticed && folder.exists() {
            fs::remove_dir_all(&folder).map_err(|error| cannot("remove", &folder, &error))?;
        }
        self.spawn(node)?;
        self.obey(node).await
    }
}

impl State {
    /// Returns whether the process of `node` ended as it should: because it found damage, or because it could
    /// not be rebuilt while the others did not serve.
    pub(super) fn is_refusal(&mut self, node: u64, status: ExitStatus, words: &str) -> bool {
        if status.code() != Some(1) {
            return false;
        }
        if let Some(noticed) = self.flipped.get_mut(&node)
            && DAMAGED.iter().any(|said| words.contains(said))
        {
            let is_first = !std::mem::replace(noticed, true);
            *self.others.entry(FaultKind::Flip).or_default() += u64::from(is_first);
            return true;
        }
        let has_given_up = self.rebuilding.contains(&node) && words.contains(NOT_REBUILT);
        if let Some(node) = self.nodes.get_mut(&node) {
            node.has_given_up = has_given_up;
        }
        has_given_up
    }
}

/// Flips random bits in the files below `folder`, in bytes that are not zero.
fn flip_bits(folder: &Path, bits: u64, random: &mut SeededRandom) -> io::Result<()> {
    let mut files = Vec::new();
    find_files(folder, &mut files)?;
    for _ in 0..bits {
        let path = &files[random.below(files.len() as u64) as usize];
        let bytes = fs::read(path)?;
        let written = || bytes.iter().enumerate().filter(|(_, byte)| **byte != 0);
        let count = written().count() as u64;
        if count > 0
            && let Some((at, byte)) = written().nth(random.below(count) as usize)
        {
            let flipped = byte ^ (1 << random.below(8));
            File::options().write(true).open(path)?.write_all_at(&[flipped], at as u64)?;
        }
    }
    Ok(())
}

/// Collects the non-empty files below `folder`.
fn find_files(folder: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    let mut entries = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            find_files(&entry.path(), found)?;
        } else if metadata.len() > 0 && entry.file_name() != BALLAST {
            found.push(entry.path());
        }
    }
    Ok(())
}

/// File that only reserves space.
const BALLAST: &str = "BALLAST";
