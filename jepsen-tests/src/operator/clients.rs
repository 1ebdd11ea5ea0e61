//! Clients that use every node all the time, and the audit of a healthy cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kv_client::api::{self, KeyRange};
use kv_client::{Client, Outcome};

use super::layout::MACHINES;
use super::ledger::{Ledger, Wanted, Write};
use super::machines::Machines;
use super::staff::{FIRST_KEY, Operator};
use crate::workload::KeyWrite;

/// Runs a client for each machine. Never ends.
pub(super) async fn run(machines: Machines, ledger: Ledger) {
    join_all((0..MACHINES).map(|number| use_machine(&machines, &ledger, number))).await;
}

async fn use_machine(machines: &Machines, ledger: &Ledger, number: u64) {
    loop {
        if machines.get(number).server.is_some() && ledger.wanted() != Wanted::Any {
            use_process(machines, ledger, number).await;
        }
        machines.clock().sleep(LOOK_PAUSE).await;
    }
}

/// Reads and writes through one process. An answer counts only if no other process can have given it.
async fn use_process(machines: &Machines, ledger: &Ledger, number: u64) {
    let machine = machines.get(number);
    let client = machines.client(number);
    let runs = || machines.get(number).process == machine.process;
    // Some nodes get no write for a while, so that a mistaken founder can leave by itself.
    let first_write = if machines.clock().random_u64().is_multiple_of(2) { 0 } else { QUIET_ROUNDS };
    for round in (0..).take_while(|_| runs()) {
        let Some(reply) = client.get_stale(FIRST_KEY).await.ok().filter(|_| runs()) else {
            machines.clock().sleep(LOOK_PAUSE).await;
            continue;
        };
        let is_wanted = |lineage| ledger.wanted().has(lineage);
        if reply.value.is_none() && machine.lineage().is_none_or(is_wanted) {
            ledger.violate(format!(
                "node {number} answers that a key does not exist, before it has had the data"
            ));
        }

        let key = format!("w/{number}.{}.{round}", machine.process);
        if round >= first_write
            && let Outcome::Committed { revision, .. } = client.put(key.clone(), "").await
            && let Some(lineage) = machine.lineage().filter(|_| runs())
        {
            let is_owed = ledger.answered(number, lineage);
            ledger.add(Write { key, revision, machine: number, folder: machine.folder, is_owed });
        }
        machines.clock().sleep(PAUSE).await;
    }
}

/// Checks that every member has all writes that are owed. Returns a client for each member.
pub(super) async fn require_writes(operator: &Operator) -> Result<Vec<Client>, String> {
    let Operator { machines, ledger, .. } = operator;
    let writes = ledger.writes();
    if let Some(write) = writes.iter().find(|it| machines.get(it.machine).abandoned.contains(&it.folder)) {
        return Err(format!(
            "node {} has set aside the acknowledged write of {} unasked",
            write.machine, write.key
        ));
    }

    let clients: Vec<Client> =
        (0..operator.count).map(|it| machines.client(it).with_timeout(AUDIT_TIMEOUT)).collect();
    for (number, client) in clients.iter().enumerate() {
        let keys =
            written_keys(client).await.map_err(|why| format!("node {number} looks healthy, but: {why}"))?;
        if let Some(write) = writes.iter().find(|write| write.is_owed && !keys.contains(write.key.as_bytes()))
        {
            return Err(format!("node {number} lacks an acknowledged write: {write:?}"));
        }
    }
    Ok(clients)
}

/// As [`require_writes`], and lets the members race for one key.
pub(super) async fn audit(operator: &Operator, episode: u64) -> Result<(), String> {
    let clients = require_writes(operator).await?;
    let recorder = &operator.recorder;
    let key = format!("owner/{episode}");
    let race = clients.iter().map(async |client| {
        let process = recorder.process();
        recorder.write(client, process, &key, KeyWrite::Cas(None, process.to_string().into())).await;
        recorder.get(client, recorder.process(), None, &key).await;
    });
    join_all(race).await;
    Ok(())
}

pub(super) async fn written_keys(client: &Client) -> Result<BTreeSet<Bytes>, String> {
    let keys = KeyRange { from: "w/".into(), to: None };
    let (items, _) = client.read_all(keys, api::Wanted::Keys).await.map_err(|refusal| refusal.to_string())?;
    Ok(items.into_iter().map(|item| item.key).collect())
}

/// Pause of a client after a write.
const PAUSE: Duration = Duration::from_millis(250);
/// Pause of a client whose node does not answer.
const LOOK_PAUSE: Duration = Duration::from_millis(50);
const QUIET_ROUNDS: u64 = 12;
const AUDIT_TIMEOUT: Duration = Duration::from_secs(10);
