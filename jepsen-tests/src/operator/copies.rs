//! Images of the whole cluster, which run in its place for a while.

use kv_client::api::{Resolved, WriteOp};
use kv_client::{Client, Outcome, Token};

use super::acts::start_each;
use super::ledger::Write;
use super::repair;
use super::staff::Operator;
use super::volume::SimVolume;

/// Folders of all members, and the writes that they have.
pub(super) struct Images {
    folders: Vec<SimVolume>,
    writes: Vec<Write>,
}

impl Images {
    /// Stops all members, and copies their folders.
    pub(super) fn take(operator: &Operator) -> Self {
        stop_all(operator);
        let folders = (0..operator.count).map(|number| operator.machines.get(number).volume.copy()).collect();
        Self { folders, writes: operator.ledger.writes() }
    }

    /// Puts the folders on the machines, and starts the cluster. It then owes the writes that it had.
    pub(super) async fn run(&self, operator: &mut Operator) -> Result<(), String> {
        stop_all(operator);
        operator.ledger.give_up(|_| true);
        for write in &self.writes {
            operator.ledger.add(write.clone());
        }
        for (number, folder) in (0..).zip(&self.folders) {
            operator.machines.put_folder(number, folder.copy());
        }
        start_all(operator).await
    }
}

pub(super) fn stop_all(operator: &Operator) {
    for number in 0..operator.count {
        operator.machines.stop(number);
    }
}

/// Starts the members, and waits until they are healthy.
pub(super) async fn start_all(operator: &mut Operator) -> Result<(), String> {
    let members = operator.shuffled();
    start_each(operator, &members, 20).await;
    repair::until_healthy(operator).await
}

/// Makes a few writes, each in a session of its own. The sessions stay open as long as their clients are kept.
pub(super) async fn write_in_new_sessions(operator: &Operator) -> Vec<(Client, Token)> {
    let mut written = Vec::new();
    for _ in 0..SESSION_COUNT {
        let client = operator.machines.cluster_client(operator.count);
        let Ok(write) = client.begin().await else { continue };
        let token = write.token();
        if let Outcome::Committed { .. } =
            write.send(WriteOp::Put { key: "session".into(), value: "".into() }).await
        {
            written.push((client, token));
        }
    }
    written
}

/// Fails if the cluster takes the write of another history for one of its own.
pub(super) async fn require_unknown(operator: &Operator, lost: &[(Client, Token)]) -> Result<(), String> {
    let client = operator.machines.cluster_client(operator.count);
    for (_, token) in lost {
        if let Ok(resolved @ Resolved::Settled(_)) = client.resolve(token).await {
            return Err(format!("a write that only a copy of the cluster has made resolves as {resolved:?}"));
        }
    }
    Ok(())
}

const SESSION_COUNT: usize = 12;
