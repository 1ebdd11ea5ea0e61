//! `restore` and `recover`: create the first member of a new cluster from a snapshot, or from the folder of a
//! lost cluster.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::Output;
use std::{fs, io};

use bytes::Bytes;
use kv_client::Outcome;
use kv_client::api::{KvClusterClient, SnapshotPart};
use kv_server_cluster::data_dir::names::AWAITS_RESTORE;
use serde_json::Value;
use tokio::process::Command;

use super::super::disk::Image;
use super::super::rig::{RigError, broken};
use super::bench::{Bench, Cut, Effort, PATIENCE};
use super::{DataDirState, OperatorCommand, Scene, Trouble};

/// Files on the disk: a member of the lost cluster, a snapshot of it, and the new member.
const LOST: &str = "lost";
const SNAPSHOT: &str = "snapshot";
const NEW: &str = "new/data";
/// Number of rows in the lost cluster, and the maximum size of a value in bytes.
const KEYS: u64 = 60;
const VALUE_SIZE_MAX: u64 = 100_000;

pub(super) struct Founding {
    operation: OperatorCommand,
    /// Disk before the command.
    base: Image,
    effort: Effort,
    rows: BTreeMap<Bytes, Bytes>,
    /// Output of `inspect` for the lost member.
    lost: Value,
}

impl Founding {
    pub(super) async fn prepare(bench: &mut Bench, operation: OperatorCommand) -> Result<Self, RigError> {
        let mut rows = BTreeMap::new();
        for key in 0..KEYS {
            let mut value = vec![0; bench.random.below(VALUE_SIZE_MAX) as usize];
            bench.random.fill(&mut value);
            rows.insert(Bytes::from(format!("key {key}")), Bytes::from(value));
        }
        let mut base = bench.format()?;
        let node = bench.node(1, 1, &bench.path(LOST));
        bench.live(&mut base, node, async |bench| fill(bench, &rows).await).await??;
        let mut founding = Self { operation, base, effort: Effort::default(), rows, lost: Value::Null };
        let mut image = founding.base.clone();
        founding.lost = founding.inspect_lost(bench, &mut image).await?;
        let command = founding.command(bench);
        let made = bench.complete(&mut image, command).await?;
        if !made.status.success() {
            return Err(RigError(format!("{operation} does not work without a cut: {}", said(&made))));
        }
        founding.effort = bench.effort();
        Ok(founding)
    }

    async fn inspect_lost(&self, bench: &mut Bench, image: &mut Image) -> Result<Value, RigError> {
        let (lost, words) = (bench.path(LOST), ["inspect", "--output", "json"]);
        let mut command = bench.command(words);
        let output = bench
            .complete(image, {
                command.arg(lost);
                command
            })
            .await?;
        let mut seen: Value = serde_json::from_slice(&output.stdout)
            .map_err(|error| RigError(format!("the lost member: {error}: {}", said(&output))))?;
        // These files may change between two inspections.
        seen["snapshots"] = Value::Null;
        Ok(seen)
    }
}

impl Scene for Founding {
    async fn before(&mut self, _: &mut Bench) -> Result<Image, RigError> {
        Ok(self.base.clone())
    }

    fn command(&self, bench: &Bench) -> Command {
        let source = if self.operation == OperatorCommand::Restore { SNAPSHOT } else { LOST };
        let mut command = bench.command([self.operation.to_string()]);
        command.arg(bench.path(source)).args(["--id", "1", "--members", &bench.members(1), "--data"]);
        command.arg(bench.path(NEW));
        command
    }

    fn effort(&self) -> Effort {
        self.effort
    }

    async fn look(
        &mut self,
        bench: &mut Bench,
        image: &mut Image,
        cut: &Cut,
    ) -> Result<DataDirState, Trouble> {
        if let Some(output) = cut.ended.as_ref().filter(|output| !output.status.success()) {
            return Err(Trouble::Broken(format!("{} failed: {}", self.operation, said(output))));
        }
        let names = bench.with_files(image, |mount| names_in(&mount.join(NEW)))?;
        let inspect = bench.command(["inspect".into(), bench.path(NEW).into_os_string()]);
        let output = bench.complete(image, inspect).await?;
        let found = if names.is_empty() {
            DataDirState::Untouched
        } else if names == [AWAITS_RESTORE] {
            // The command writes this first. It keeps a node from starting empty.
            DataDirState::Unfinished
        } else if output.status.success() {
            DataDirState::Finished
        } else if said(&output).contains("type that command again") {
            DataDirState::Unfinished
        } else {
            return Err(Trouble::Broken(format!("the folder with {names:?} is neither: {}", said(&output))));
        };
        if cut.ended.is_some() && found != DataDirState::Finished {
            return Err(Trouble::Broken(format!("{} had said that it was done: {found:?}", self.operation)));
        }
        Ok(found)
    }

    async fn again(
        &mut self,
        bench: &mut Bench,
        image: &mut Image,
        found: DataDirState,
    ) -> Result<(), Trouble> {
        let command = self.command(bench);
        let made = bench.complete(image, command).await?;
        let is_refused = said(&made).contains("nothing is overwritten");
        if (found == DataDirState::Finished) != is_refused || made.status.success() == is_refused {
            return Err(Trouble::Broken(format!("{found:?}, and then: {}", said(&made))));
        }
        let node = bench.node(1, 1, &bench.path(NEW));
        let rows = &self.rows;
        bench.live(image, node, async |bench| compare(bench, rows).await).await??;
        if self.inspect_lost(bench, image).await? != self.lost {
            return Err(Trouble::Broken("the folder of the lost cluster changed".to_owned()));
        }
        Ok(())
    }
}

/// Writes the rows through member 1, and saves a snapshot next to its folder.
async fn fill(bench: &Bench, rows: &BTreeMap<Bytes, Bytes>) -> Result<(), RigError> {
    let client = bench.client(&[1])?;
    for (key, value) in rows {
        match client.put(key.clone(), value.clone()).await {
            Outcome::Committed { .. } => {}
            other => return Err(RigError(format!("not written: {other:?}"))),
        }
    }
    let node: KvClusterClient = client.service(bench.address(1));
    let failed = |error| RigError(format!("no snapshot: {error}"));
    let offer = node.snapshot().timeout(PATIENCE).await.map_err(|error| failed(error.to_string()))?;
    let mut whole = Vec::new();
    while (whole.len() as u64) < offer.size {
        let part = SnapshotPart { name: offer.name.clone(), offset: whole.len() as u64 };
        let part = node.snapshot_part(part).timeout(PATIENCE).await;
        whole.extend_from_slice(&part.map_err(|error| failed(error.to_string()))?.bytes);
    }
    fs::write(bench.path(SNAPSHOT), whole).map_err(broken("the snapshot"))
}

/// Checks that member 1 serves exactly these rows.
async fn compare(bench: &Bench, rows: &BTreeMap<Bytes, Bytes>) -> Result<(), Trouble> {
    let client = bench.client(&[1])?;
    for (key, value) in rows {
        let read = client.get(key.clone()).await;
        let read = read.map_err(|refusal| Trouble::Broken(format!("it does not serve: {refusal}")))?;
        if read.value.is_none_or(|found| found.value != *value) {
            return Err(Trouble::Broken(format!("{key:?} is not what it was")));
        }
    }
    Ok(())
}

/// Returns the names in a folder that may be missing, without the temporary file of an interrupted announcement.
fn names_in(folder: &Path) -> io::Result<Vec<OsString>> {
    if !folder.try_exists()? {
        return Ok(Vec::new());
    }
    let temporary = Path::new(AWAITS_RESTORE).with_extension("new");
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        if name != temporary {
            names.push(name);
        }
    }
    Ok(names)
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).trim().to_owned()
}
