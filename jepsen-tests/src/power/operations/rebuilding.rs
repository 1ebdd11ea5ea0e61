//! `run --rebuild`: rebuilds the damaged third member of a cluster from the other two.
//!
//! The damaged folder may hold data that the others lack. At every moment it must exist: at its place, set aside, or
//! on its way there.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use kv_client::Outcome;
use kv_client::api::Member;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::super::disk::Image;
use super::super::rig::{RigError, broken};
use super::bench::{Bench, Cut, Effort, PATIENCE, PAUSE};
use super::{DataDirState, Scene, Trouble};

/// Folder of the member, and prefix of those in it to which damaged data is moved.
const DATA: &str = "data";
const ASIDE: &str = "set-aside";
const IDENTITY: &str = "files/identity";
const KEY: &str = "rebuilt";

pub(super) struct Rebuilding {
    /// Disk of the member, which is stopped.
    image: Image,
    effort: Effort,
    /// Number of times the member was damaged. It is also the value that every member must have since then.
    count: u64,
    /// Contents of the damaged file, which no other folder has.
    damaged: Vec<u8>,
    /// Id of the damaged member. A rebuilt member gets another id.
    old: u64,
    /// Members 1 and 2. Dropping this value ends them.
    _others: Vec<Child>,
    _folder: TempDir,
}

impl Rebuilding {
    pub(super) async fn prepare(bench: &mut Bench) -> Result<Self, RigError> {
        let folder = tempfile::Builder::new().prefix("power-").tempdir().map_err(broken("no folder"))?;
        let mut others = Vec::new();
        for id in [1, 2] {
            let mut node = bench.node(id, 3, &folder.path().join(id.to_string()));
            others.push(node.stderr(Stdio::null()).spawn().map_err(broken("kv-server"))?);
        }
        let (image, damaged) = (bench.format()?, Vec::new());
        let mut rebuilding = Self {
            image,
            effort: Effort::default(),
            count: 0,
            damaged,
            old: 0,
            _others: others,
            _folder: folder,
        };
        let node = bench.node(3, 3, &bench.path(DATA));
        let mut image = rebuilding.image.clone();
        bench.live(&mut image, node, async |bench| rebuilding.serves(bench).await).await??;
        rebuilding.image = image;
        // Measure the effort without a cut.
        let mut image = rebuilding.before(bench).await?;
        let command = rebuilding.command(bench);
        let rebuilt = bench.live(&mut image, command, async |bench| rebuilding.serves(bench).await).await?;
        rebuilt.map_err(|error| RigError(format!("rebuild does not work without a cut: {error}")))?;
        rebuilding.effort = bench.effort();
        rebuilding.image = image;
        Ok(rebuilding)
    }

    /// Waits until there are exactly three members and all vote, the third one has a new id, and it returns
    /// the value written last.
    async fn serves(&self, bench: &Bench) -> Result<(), RigError> {
        let waiting = async {
            while !is_rebuilt(&members(bench).await?, self.old, &bench.addresses) {
                bench.runtime.sleep(PAUSE).await;
            }
            let read = bench.client(&[3])?.get(KEY).await;
            let read = read.map_err(|refusal| RigError(format!("member 3 does not serve: {refusal}")))?;
            let known = read.value.map_or(0, |it| String::from_utf8_lossy(&it.value).parse().unwrap_or(0));
            if known != self.count {
                return Err(RigError(format!("member 3 knows {known}, not {}", self.count)));
            }
            Ok(())
        };
        match bench.runtime.timeout(PATIENCE, waiting).await {
            Ok(served) => served,
            Err(_) => Err(RigError(format!("not within {PATIENCE:?}; members: {:?}", members(bench).await?))),
        }
    }
}

impl Scene for Rebuilding {
    async fn before(&mut self, bench: &mut Bench) -> Result<Image, RigError> {
        self.count += 1;
        match bench.client(&[1, 2])?.put(KEY, self.count.to_string()).await {
            Outcome::Committed { .. } => {}
            other => return Err(RigError(format!("the other members do not serve: {other:?}"))),
        }
        self.old = third_voter(bench).await?;
        let (count, mut image) = (self.count, self.image.clone());
        self.damaged = bench.with_files(&mut image, |mount| {
            for entry in fs::read_dir(mount.join(DATA))? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(ASIDE) {
                    fs::remove_dir_all(entry.path())?;
                }
            }
            let damaged = format!("damaged for the {count}. time").into_bytes();
            fs::write(mount.join(DATA).join(IDENTITY), &damaged)?;
            Ok(damaged)
        })?;
        Ok(image)
    }

    fn command(&self, bench: &Bench) -> Command {
        let mut command = bench.node(3, 3, &bench.path(DATA));
        command.arg("--rebuild");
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
        if let Some(output) = &cut.ended {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(Trouble::Broken(format!("it ended: {}", said.trim())));
        }
        let places = bench.with_files(image, |mount| holders(mount, &self.damaged))?;
        match &places[..] {
            [place] if place == DATA => Ok(DataDirState::Untouched),
            [_] if third_voter(bench).await? != self.old => Ok(DataDirState::Finished),
            [_] => Ok(DataDirState::Unfinished),
            places => Err(Trouble::Broken(format!("the damaged folder is at {places:?}"))),
        }
    }

    async fn again(
        &mut self,
        bench: &mut Bench,
        image: &mut Image,
        found: DataDirState,
    ) -> Result<(), Trouble> {
        let command = self.command(bench);
        let rebuilt = bench.live(image, command, async |bench| self.serves(bench).await).await?;
        let broken = |error| format!("{found:?}, and then not rebuilt: {error}; it said: {}", bench.said());
        rebuilt.map_err(|error| Trouble::Broken(broken(error)))?;
        self.image.clone_from(image);
        Ok(())
    }
}

/// Returns the folders that contain the damaged file.
fn holders(mount: &Path, damaged: &[u8]) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    let is_holder = |folder: &Path| fs::read(folder.join(IDENTITY)).is_ok_and(|content| content == damaged);
    if is_holder(&mount.join(DATA)) {
        found.push(DATA.to_owned());
    }
    for entry in fs::read_dir(mount.join(DATA))? {
        let entry = entry?;
        if is_holder(&entry.path()) {
            found.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(found)
}

/// Returns the id of the third member once it votes.
async fn third_voter(bench: &Bench) -> Result<u64, RigError> {
    let address = bench.address(3).to_string();
    let asking = async {
        loop {
            let members = members(bench).await?;
            if let Some(member) = members.iter().find(|member| member.voter && member.address == address) {
                return Ok(member.id);
            }
            bench.runtime.sleep(PAUSE).await;
        }
    };
    let asked = bench.runtime.timeout(PATIENCE, asking).await;
    asked.unwrap_or_else(|_| Err(RigError(format!("no third member has a vote within {PATIENCE:?}"))))
}

/// Returns whether there are three voters, one at each address, and all acknowledge the leader. `old` does
/// not count: it remains a voter until it is replaced, and its last acknowledgement may be recent.
fn is_rebuilt(members: &[Member], old: u64, addresses: &[SocketAddr]) -> bool {
    let has_vote = |address: &SocketAddr| {
        let mut here = members.iter().filter(|member| member.address == address.to_string());
        here.any(|member| member.voter && member.id != old && is_alive(member))
    };
    members.len() == addresses.len() && addresses.iter().all(has_vote)
}

fn is_alive(member: &Member) -> bool {
    member.ack_age_ms.is_none_or(|age| age < 1_000)
}

/// Returns the members as seen by the leader, or else by one of the first two nodes. Empty if neither
/// answers.
async fn members(bench: &Bench) -> Result<Vec<Member>, RigError> {
    let client = bench.client(&[1, 2])?;
    let mut found = Vec::new();
    for id in [1, 2] {
        let status = client.node(bench.address(id)).status().timeout(Duration::from_secs(1)).await;
        if let Ok(status) = status {
            let leads = status.leader.as_ref().is_some_and(|leader| leader.id == status.id);
            if found.is_empty() || leads {
                found = status.members;
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_member_that_was_alive_a_moment_ago_is_not_rebuilt() {
        let addresses = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let members = |ids: [u64; 3]| {
            let (incarnation, matched, ack_age_ms) = (0, None, Some(300));
            let member = |(id, address): (u64, &SocketAddr)| {
                let address = address.to_string();
                Member { id, address, incarnation, voter: true, matched, ack_age_ms }
            };
            ids.into_iter().zip(&addresses).map(member).collect::<Vec<_>>()
        };
        assert!(!is_rebuilt(&members([1, 2, 3]), 3, &addresses));
        assert!(is_rebuilt(&members([1, 2, 1_005]), 3, &addresses));
    }
}
