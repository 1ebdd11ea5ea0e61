//! Moves money between two accounts with flows: step by step, or as a phased commit. Their workers are
//! paused, and their leases are revoked while they run. A service that they call is silent half of the time,
//! steps block their threads, and one worker has older code, which does not know the last step. Some flows
//! sleep, some wait for a key and for another flow, and some are cancelled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client::Client;
use kv_client::api::{Condition, Consistency, KeyRange, Operation, ReadRequest, Test, Transaction, Wanted};
use kv_client::flows::{
    BallotsClient, Decision, Flow, FlowOutcome, Flows, Kind, Once, Party, Receipts, Resource, Settings,
    StepError, serve_ballots,
};
use parking_lot::Mutex;
use rpc_core::random::SeededRandom;
use rpc_core::rpc::codec;
use rpc_core::runtime::Runtime;
use tokio::{join, select};

use super::{End, Worker};

/// Transfer of a drawn sum. The input selects a phased commit. The result is the sum.
const TRANSFER: Kind<bool, i64, String> = Kind::new("transfer/1");

/// Approval of a transfer. It takes a while, and then writes the key that is its input.
const APPROVE: Kind<String, (), String> = Kind::new("approve/1");

type TransferOutcome = FlowOutcome<i64, String>;

pub(super) async fn run(mut worker: Worker) {
    // Each flow takes many requests.
    worker.pause *= 2;
    let recorder = worker.recorder.clone();
    let prefix = recorder.key("flows");
    let node = worker.random.below(worker.nodes.len() as u64) as usize;
    let clients = [worker.client.clone(), worker.other.clone(), worker.nodes[node].1.clone()];
    let Some(parties) = serve_parties(&worker, &clients[1]).await else { return };
    let settings = Settings { prefix: prefix.clone(), ttl: TTL, ..Settings::default() };
    let workers: Vec<Flows> = clients
        .iter()
        .enumerate()
        .map(|(number, client)| {
            let bank = Arc::new(Bank {
                account: Account { client: client.clone(), name: prefix.clone() },
                receipts: Receipts::new(client, format!("{prefix}-receipts")),
                random: Mutex::new(worker.random.fork()),
                clock: recorder.clock().clone(),
                parties: parties.clone(),
                is_older: number == 2,
                pause_process: (number == 0).then(|| Arc::clone(&worker.pause_process)),
                end: worker.end.clone(),
            });
            let approving = Arc::clone(&bank);
            let approve = move |flow, key| approve(flow, Arc::clone(&approving), key);
            let serve = move |flow, is_phased| transfer(flow, Arc::clone(&bank), is_phased);
            Flows::with(client, settings.clone()).serve(TRANSFER, serve).serve(APPROVE, approve)
        })
        .collect();

    let mut ended: BTreeMap<u64, Option<TransferOutcome>> = BTreeMap::new();
    while !worker.is_over() {
        let flows = &workers[worker.random.below(3) as usize];
        // Some calls repeat an earlier one.
        let number = worker.random.below(ended.len() as u64 * 5 / 4 + 1);
        let revokes = !ended.contains_key(&number) && worker.random.below(2) == 0;
        let (delay, lease) = (worker.random.below(2 * DRAW_TIME_MAX), worker.random.below(3) as usize);
        let fault = async {
            if revokes {
                recorder.clock().sleep(Duration::from_millis(delay)).await;
                revoke(&worker, &prefix, lease).await;
            }
        };
        let (found, ()) = join!(ask(&worker, flows, number, WAIT), fault);
        note(&worker, &mut ended, number, found);
        // The change of a phased commit would remain, as it has no compensation.
        if !is_phased(number) && worker.random.below(4) == 0 {
            // The flow may have ended, or the store may be cut off.
            let _ = flows.cancel(&format!("t{number}"), CANCELLED).await;
        }
        if worker.random.below(8) == 0 {
            let pause = TTL * worker.random.between(50, 200) as u32 / 100;
            (worker.pause_process)(true);
            recorder.clock().sleep(pause).await;
            (worker.pause_process)(false);
        }
        worker.rest().await;
    }
    conclude(&worker, &workers[1], ended, &clients[1], &prefix).await;
}

/// Waits until every flow has ended, and compares the accounts with the outcomes.
async fn conclude(
    worker: &Worker,
    flows: &Flows,
    mut ended: BTreeMap<u64, Option<TransferOutcome>>,
    client: &Client,
    prefix: &str,
) {
    let client = client.with_timeout(LAST_WAIT);
    let mut moved = 0;
    for number in ended.keys().copied().collect::<Vec<_>>() {
        match ask(worker, flows, number, LAST_WAIT).await {
            Some(found) => {
                if let FlowOutcome::Done(cents) = found {
                    moved += cents;
                }
                note(worker, &mut ended, number, Some(found));
            }
            // The store may still be cut off.
            None if client.put(worker.recorder.key("alive"), "").await.committed().is_err() => return,
            None => return worker.recorder.contradiction(format!("flow {number} does not end")),
        }
    }
    let account = Account { client, name: prefix.to_owned() };
    let clock = worker.recorder.clock();
    let end = clock.now() + LAST_WAIT;
    loop {
        let (Ok(from), Ok(to)) = (account.balance("from").await, account.balance("to").await) else { return };
        if (from.0, to.0) == (-moved, moved) {
            return;
        }
        // A party that was in doubt makes its change a little later.
        if clock.now() >= end {
            let found = format!("{} and {}", from.0, to.0);
            return worker
                .recorder
                .contradiction(format!("{moved} cents were moved, but the accounts have {found}"));
        }
        clock.sleep(TTL).await;
    }
}

fn is_phased(number: u64) -> bool {
    number.is_multiple_of(3)
}

/// Asks for a flow, which starts it if it is new.
async fn ask(worker: &Worker, flows: &Flows, number: u64, wait: Duration) -> Option<TransferOutcome> {
    let running = flows.run(TRANSFER, format!("t{number}"), is_phased(number));
    match worker.recorder.clock().timeout(wait, running).await {
        Ok(Ok(ended)) => Some(ended),
        Ok(Err(error)) => {
            worker.recorder.contradiction(format!("flow {number} is refused: {error}"));
            None
        }
        Err(_) => None,
    }
}

/// Compares an outcome with the one that was seen before.
fn note(
    worker: &Worker,
    ended: &mut BTreeMap<u64, Option<TransferOutcome>>,
    number: u64,
    found: Option<TransferOutcome>,
) {
    let known = ended.entry(number).or_default();
    let Some(found) = found else { return };
    worker.recorder.clock().trace(|| format!("flow {number}: {found:?}"));
    match known {
        Some(known) if *known != found => {
            worker.recorder.contradiction(format!("flow {number} was {known:?}, and is {found:?}"));
        }
        _ if matches!(&found, FlowOutcome::Stuck(stuck) if stuck.reason != CANCELLED) => {
            worker.recorder.contradiction(format!("flow {number} is {found:?}"));
        }
        _ => {}
    }
    *known = Some(found);
}

/// Revokes the lease of one of the workers, which learns it only later. Meanwhile, another one continues its
/// flow.
async fn revoke(worker: &Worker, prefix: &str, lease: usize) {
    let request = ReadRequest {
        keys: KeyRange::of_prefix(format!("{prefix}/workers/")),
        at: None,
        limit: 10,
        what: Wanted::Keys,
        consistency: Consistency::Linearizable,
    };
    let Ok(page) = worker.client.read(request).await else { return };
    let leases: Vec<u64> = page.items.iter().filter_map(|item| item.lease).collect();
    if let Some(&lease) = leases.get(lease) {
        let revoke = Transaction::default().then(Operation::Revoke { lease });
        // It is only a fault, so its outcome does not matter.
        let _ = worker.client.commit(revoke).await;
    }
}

async fn transfer(flow: Flow, bank: Arc<Bank>, is_phased: bool) -> Result<i64, String> {
    // The faster of two draws counts, and must be the same one in every run.
    let cents = select! {
        biased;
        cents = flow.value("draw", bank.draw(1_000)) => cents,
        cents = flow.value("other draw", bank.draw(1_000)) => cents,
    };
    if is_phased {
        let [from, to] = &bank.parties;
        let parties = [Party::new(&from.0, &from.1, &-cents), Party::new(&to.0, &to.1, &cents)];
        return flow.commit("move", &parties).await.map(|()| cents).map_err(|_| "aborted".to_owned());
    }
    let withdraw = flow
        .step("withdraw", |once| bank.change(once, "from", -cents))
        .undo(|once, _| bank.change(once, "from", cents));
    if cents % 2 == 0 {
        withdraw.independent().await?
    } else {
        withdraw.await?
    };
    if flow.value("check", bank.draw(5)).await == 0 {
        return Err("refused".to_owned());
    }
    let is_told = select! {
        biased;
        told = flow.step("tell", |_| bank.tell()) => told.is_ok(),
        _ = flow.value("limit", bank.draw(1)) => false,
    };
    if !is_told && cents % 3 == 0 {
        return Err("late".to_owned());
    }
    if cents % 5 == 0 {
        // The worker forgets the flow meanwhile.
        flow.sleep("pause", SLEEP_MIN + SLEEP_STEP * (cents % 3) as u32).await;
    }
    if cents % 4 == 1 {
        // The worker forgets the flow here, too.
        let key = format!("{}-approvals/{}", bank.account.name, flow.id());
        let approved = flow.call("approve", APPROVE, &key).into_future();
        join!(approved, flow.wait_for("approval", key.clone())).0?;
    }
    flow.step("deposit", |once| bank.change(once, "to", cents))
        .undo(|once, _| bank.change(once, "to", -cents))
        .await?;
    if !bank.is_older {
        flow.step("thank", |_| bank.tell()).await?;
    }
    Ok(cents)
}

async fn approve(flow: Flow, bank: Arc<Bank>, key: String) -> Result<(), String> {
    // The transfer leaves its worker after a second, so some keys appear just then.
    let time = Duration::from_millis(flow.value("time", bank.draw(1_000)).await as u64);
    flow.sleep("think", time + time).await;
    let write = |_| async {
        let written = bank.account.client.put(key.clone(), "").await.committed();
        written.map(drop).map_err(|error| StepError::<String>::Retry(error.to_string()))
    };
    flow.step("write", write).await
}

/// Access of one worker to the accounts.
struct Bank {
    account: Account,
    receipts: Receipts,
    random: Mutex<SeededRandom>,
    clock: Runtime,
    /// Services for the accounts, with their names.
    parties: [(String, BallotsClient); 2],
    /// The function is the one of an earlier version.
    is_older: bool,
    /// Pauses the process of the worker, if it has only one thread.
    pause_process: Option<Arc<dyn Fn(bool) + Send + Sync>>,
    end: End,
}

impl Bank {
    /// Returns a number that is another one in each attempt.
    async fn draw(&self, limit: u64) -> i64 {
        let (drawn, pause) = {
            let mut random = self.random.lock();
            (random.below(limit), random.below(DRAW_TIME_MAX))
        };
        self.clock.sleep(Duration::from_millis(pause)).await;
        drawn as i64
    }

    /// Sometimes blocks the thread of a step, for up to twice the time of a lease. A worker with one thread stands
    /// still, and may lose its lease. In another one, only this step does.
    async fn block(&self) {
        let (blocks, time) = {
            let mut random = self.random.lock();
            (random.below(BLOCKED_ONE_IN) == 0, TTL * random.between(10, 200) as u32 / 100)
        };
        if !blocks || self.clock.now() + time >= self.end.time() {
            return;
        }
        self.clock.trace(|| format!("a step blocks its thread for {time:?}"));
        if let Some(pause_process) = self.pause_process.clone() {
            pause_process(true);
            let blocked = self.clock.sleep(time);
            drop(self.clock.spawn("blocked thread", async move {
                blocked.await;
                pause_process(false);
            }));
        }
        self.clock.sleep(time).await;
    }

    /// Calls a service that answers in every other second.
    async fn tell(&self) -> Result<(), StepError<String>> {
        let seconds = self.clock.now().as_nanos() / 1_000_000_000;
        if seconds.is_multiple_of(2) { Ok(()) } else { Err(StepError::Retry("no answer".to_owned())) }
    }

    async fn change(&self, once: Once, account: &str, cents: i64) -> Result<i64, StepError<String>> {
        let change = || async {
            let (balance, is_unchanged) = self.account.balance(account).await.map_err(StepError::Retry)?;
            let set = self.account.set(account, balance + cents).when(is_unchanged);
            self.block().await;
            Ok::<_, StepError<String>>((set, balance + cents))
        };
        let changed = self.receipts.attempt(once, change).await;
        self.block().await;
        changed
    }
}

/// Accounts in the store. They may be overdrawn.
#[derive(Clone)]
struct Account {
    client: Client,
    name: String,
}

impl Account {
    /// Returns a balance, and the condition that it is unchanged.
    async fn balance(&self, account: &str) -> Result<(i64, Condition), String> {
        let key = format!("{}-accounts/{account}", self.name);
        let found = self.client.get(key.clone()).await.map_err(|error| error.to_string())?.value;
        let (balance, modified) = match found {
            Some(found) => {
                let balance = codec::decode(&found.value).map_err(|error| error.to_string())?;
                (balance, found.mod_revision)
            }
            None => (0, 0),
        };
        Ok((balance, Condition::equal(key, Test::Modified(modified))))
    }

    fn set(&self, account: &str, balance: i64) -> Transaction {
        let key = format!("{}-accounts/{account}", self.name);
        let balance = codec::encode(&balance).unwrap_or_default();
        Transaction::default().then(Operation::put(key, balance))
    }
}

/// One account as a party of a phased commit. A prepared change is a key beside it.
struct Prepared {
    account: Account,
    name: &'static str,
}

impl Prepared {
    fn key(&self, id: &str) -> String {
        format!("{}-prepared/{}/{id}", self.account.name, self.name)
    }
}

impl Resource for Prepared {
    async fn prepare(&self, id: &str, request: Bytes) -> Result<(), String> {
        let put = Transaction::default().then(Operation::put(self.key(id), request));
        // A vote against the change would hide an error of the store, so it is repeated.
        while self.account.client.commit(put.clone()).await.committed().is_err() {
            self.account.client.get("x").await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn conclude(&self, id: &str, decision: Decision) -> Result<(), String> {
        let prepared = self.account.client.get(self.key(id)).await.map_err(|error| error.to_string())?.value;
        let Some(prepared) = prepared else { return Ok(()) };
        let mut conclude = Transaction::default();
        if decision == Decision::Commit {
            let cents: i64 = codec::decode(&prepared.value).map_err(|error| error.to_string())?;
            let (balance, is_unchanged) = self.account.balance(self.name).await?;
            conclude = self.account.set(self.name, balance + cents).when(is_unchanged);
        }
        let conclude = conclude
            .when(Condition::equal(self.key(id), Test::Modified(prepared.mod_revision)))
            .then(Operation::delete(self.key(id)));
        self.account.client.commit(conclude).await.committed().map(drop).map_err(|error| error.to_string())
    }
}

/// Serves both accounts as parties of phased commits, on a machine of their own.
async fn serve_parties(worker: &Worker, client: &Client) -> Option<[(String, BallotsClient); 2]> {
    let (serving, calling) = ((worker.peer)(0)?, (worker.peer)(1)?);
    let remote = calling.remote(serving.local_addr());
    let mut parties = Vec::new();
    for name in ["from", "to"] {
        let account = Account { client: client.clone(), name: worker.recorder.key("flows") };
        let resource = Prepared { account, name };
        let full_name = worker.recorder.key(name);
        // The store serves when a run begins.
        let services = serve_ballots(client, full_name.clone(), DOUBT, resource).await.ok()?;
        serving.services().mount(name, services).ok()?;
        parties.push((full_name, BallotsClient::new(remote.at(name))));
    }
    parties.try_into().ok()
}

/// Reason of the flows that are cancelled.
const CANCELLED: &str = "cancelled";
/// Minimum time for which a flow sleeps, and the time by which others sleep longer.
const SLEEP_MIN: Duration = Duration::from_millis(1_500);
const SLEEP_STEP: Duration = Duration::from_secs(5);
/// A step blocks its thread in one of this many cases, before its effect and after it.
const BLOCKED_ONE_IN: u64 = 16;
/// Time to live of the workers' leases.
const TTL: Duration = Duration::from_secs(2);
/// Time after which a party of a phased commit is in doubt.
const DOUBT: Duration = Duration::from_secs(1);
/// Maximum time to wait for a flow during the faults.
const WAIT: Duration = Duration::from_secs(2);
/// Maximum time to wait for a flow, or for a read, after the faults.
const LAST_WAIT: Duration = Duration::from_secs(30);
/// Maximum time of a draw, in milliseconds.
const DRAW_TIME_MAX: u64 = 150;
