//! Helpers of the tests in `flows`.

pub(crate) mod schedules;
pub(crate) mod trouble;
pub(crate) mod waiting;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_client::flows::{
    Aborted, BallotsClient, Decision, Flow, FlowError, FlowOutcome, Flows, Kind, Once, Party, Resource,
    StepError, serve_ballots,
};
use kv_client::{Client, TTL_DEFAULT};
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::sim::World;

use crate::support::played::{Table, client_on, world};

pub(crate) const TRIP: Kind<u32, u32, String> = Kind::new("trip/1");
pub(crate) const BOOK: Kind<(), (), Aborted> = Kind::new("book/1");
pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) type StepResult = Result<u32, StepError<String>>;

/// Simulated world with one node. The test and the functions of its flows share it.
#[derive(Clone)]
pub(crate) struct Simulation {
    pub(crate) world: World,
    pub(crate) table: Table,
    pub(crate) clock: Runtime,
    /// Effects outside of the store, by token, as a service with idempotency keys keeps them.
    pub(crate) calls: Arc<Mutex<Vec<(&'static str, String)>>>,
    /// State of the services that may be down.
    pub(crate) is_up: Arc<AtomicBool>,
}

/// Runs `test` with clients on different machines.
pub(crate) fn simulate<T, F, const COUNT: usize>(
    seed: u64,
    test: impl FnOnce(Simulation, [Client; COUNT]) -> F,
) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let (world, table, clients) = world(seed);
    let clock = world.observer();
    let sim = Simulation { world: world.clone(), table, clock, calls: Arc::default(), is_up: Arc::default() };
    world.run(test(sim, clients))
}

impl Simulation {
    /// Serves [`TRIP`] with a function that shares this simulation.
    pub(crate) fn serve<C>(
        &self,
        flows: Flows,
        function: impl Fn(Self, Flow, u32) -> C + Send + Sync + 'static,
    ) -> Flows
    where
        C: Future<Output = Result<u32, String>> + Send + 'static,
    {
        let sim = self.clone();
        flows.serve(TRIP, move |flow, count| function(sim.clone(), flow, count))
    }

    /// Starts the flow `t1` with another client, once the workers are registered.
    pub(crate) async fn start(&self, caller: &Client, count: u32) -> Flows {
        self.clock.sleep(SECOND).await;
        let flows = Flows::new(caller);
        flows.start(TRIP, "t1", count).await.unwrap();
        flows
    }

    /// Calls a service that answers at once.
    pub(crate) async fn call(&self, name: &'static str, once: Once, answer: StepResult) -> StepResult {
        self.calls.lock().unwrap().push((name, once.to_string()));
        answer
    }

    /// As [`Simulation::call`], of a service that takes 20 ms to answer.
    pub(crate) async fn slow(&self, name: &'static str, once: Once, answer: StepResult) -> StepResult {
        let answer = self.call(name, once, answer).await;
        self.clock.sleep(Duration::from_millis(20)).await;
        answer
    }

    /// Returns the answer of a service that may be down.
    pub(crate) fn answer(&self, value: u32) -> StepResult {
        if self.is_up.load(Relaxed) { Ok(value) } else { Err(StepError::Retry("no route".to_owned())) }
    }

    /// Returns the names of all calls.
    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.calls.lock().unwrap().iter().map(|(name, _)| *name).collect()
    }

    /// Returns the number of different tokens of each call.
    pub(crate) fn tokens(&self) -> BTreeMap<&'static str, usize> {
        let mut calls = self.calls.lock().unwrap().clone();
        calls.sort();
        calls.dedup();
        calls.iter().fold(BTreeMap::new(), |mut counts, (name, _)| {
            *counts.entry(*name).or_default() += 1;
            counts
        })
    }

    /// Returns the present keys, without those of workers.
    pub(crate) fn keys(&self) -> Vec<String> {
        let mut keys = self.table.keys();
        let of_workers = ["flows/workers/", "flows/reports/", "flows/stopped/"];
        keys.retain(|key| !of_workers.iter().any(|prefix| key.starts_with(prefix)));
        keys
    }

    /// Returns whether a key below `flows/` exists.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.keys().contains(&format!("flows/{key}"))
    }

    pub(crate) async fn until(&self, is_true: impl Fn() -> bool) {
        let met = async {
            while !is_true() {
                self.clock.sleep(Duration::from_millis(10)).await;
            }
        };
        self.clock.timeout(Duration::from_secs(600), met).await.expect("it becomes true");
    }
}

/// Returns the outcome of a flow whose steps are undone.
pub(crate) fn undone() -> Result<FlowOutcome<u32, String>, FlowError> {
    Ok(FlowOutcome::Undone("full".to_owned()))
}

/// Party of a phased commit whose state is in memory, as that of a database that never fails.
#[derive(Clone, Default)]
pub(crate) struct Room {
    pub(crate) is_full: bool,
    /// Time that it needs to make or drop a change.
    pub(crate) time: Duration,
    /// Requests of the changes that it has prepared.
    pub(crate) requests: Arc<Mutex<Vec<Bytes>>>,
    pub(crate) decisions: Arc<Mutex<Vec<Decision>>>,
}

impl Resource for Room {
    async fn prepare(&self, _: &str, request: Bytes) -> Result<(), String> {
        if self.is_full {
            return Err("full".to_owned());
        }
        self.requests.lock().unwrap().push(request);
        Ok(())
    }

    async fn conclude(&self, _: &str, decision: Decision) -> Result<(), String> {
        Runtime::current().unwrap().sleep(self.time).await;
        self.decisions.lock().unwrap().push(decision);
        Ok(())
    }
}

impl Room {
    pub(crate) fn has_prepared(&self) -> bool {
        !self.requests.lock().unwrap().is_empty()
    }

    pub(crate) fn decisions(&self) -> Vec<Decision> {
        self.decisions.lock().unwrap().clone()
    }
}

impl Simulation {
    /// Starts parties, each on a machine of its own.
    pub(crate) async fn start_parties(&self, rooms: &[Room]) {
        for (number, room) in (20..).zip(rooms) {
            self.start_party(number, room).await;
        }
    }

    pub(crate) async fn start_party(&self, number: u64, room: &Room) {
        let client = client_on(&self.world, number, &[1]);
        let services = serve_ballots(&client, format!("room{number}"), TTL_DEFAULT, room.clone()).await;
        let socket = self.world.bind(number, party_address(number));
        let peer = Peer::builder(self.world.runtime(number)).services(services.unwrap());
        peer.start_insecure(socket).unwrap();
    }

    /// Returns the services of both parties for a caller on this machine.
    pub(crate) fn services(&self, caller: u64) -> [BallotsClient; 2] {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9_400 + caller as u16));
        let builder = Peer::builder(self.world.runtime(caller));
        let caller = builder.start_insecure(self.world.bind(caller, address)).unwrap();
        [20, 21].map(|number| BallotsClient::new(caller.remote(party_address(number))))
    }

    /// Serves [`BOOK`] on the machine `number` with a function that changes both parties.
    pub(crate) fn serve_booking(&self, client: &Client, number: u64) -> Flows {
        let parties = parties(&self.services(number), "");
        Flows::new(client).serve(BOOK, move |flow: Flow, ()| {
            let parties = parties.clone();
            async move { flow.commit("rooms", &parties).await }
        })
    }
}

fn party_address(number: u64) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 9_500 + number as u16))
}

/// Returns both parties with the same request.
pub(crate) fn parties([one, other]: &[BallotsClient; 2], request: &str) -> [Party; 2] {
    [Party::new("room20", one, &request), Party::new("room21", other, &request)]
}
