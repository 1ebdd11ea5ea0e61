//! The processes of a service on simulated machines.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_node::Host;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::BoxFuture;
use rpc_core::sim::World;

use crate::history::History;
use crate::machines::Machines;

/// Virtual time after which a wait fails. Leases of 30 s have ended by then.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(120);
/// Time between two checks of a condition, and before a node whose start has failed is started again.
const STEP: Duration = Duration::from_millis(100);

/// Nodes with the ids 1, 2 and so on in a simulated world. `N` is the handle that the start of a node returns.
///
/// Time passes only within the methods that say so. A panic in any node reaches their caller.
pub struct Cluster<N> {
    /// Virtual time for which [`Cluster::run`] makes faults. Default: 20 s.
    pub duration: Duration,
    /// Mean time between two operations in [`Cluster::run`]. Default: 100 ms.
    pub interval: Duration,
    pub(crate) seed: u64,
    pub(crate) machines: Machines,
    pub(crate) random: SeededRandom,
    pub(crate) history: Arc<Mutex<History>>,
    pub(crate) operation_count: u64,
    processes: BTreeMap<u64, Arc<Mutex<Process<N>>>>,
    start: Box<dyn Fn(Host) -> BoxFuture<Result<N, String>>>,
}

enum Process<N> {
    Down,
    Starting,
    /// The start has failed for this reason.
    Failed(String),
    Running(N),
}

impl<N: Clone + Send + 'static> Cluster<N> {
    /// Starts `count` nodes, and waits until `start` has returned for each. It is called again for each restart of a node, and
    /// after each of its errors, as a service manager would.
    ///
    /// # Panics
    /// Panics if a node does not start, or unless there are 1 to 255.
    pub fn start<F, E>(seed: u64, count: u64, start: impl Fn(Host) -> F + 'static) -> Self
    where
        F: Future<Output = Result<N, E>> + Send + 'static,
        E: fmt::Display,
    {
        let machines = Machines::new(seed, count);
        let start = move |host: Host| -> BoxFuture<Result<N, String>> {
            let started = start(host);
            Box::pin(async move { started.await.map_err(|error| format!("{error:#}")) })
        };
        let mut cluster = Self {
            duration: Duration::from_secs(20),
            interval: Duration::from_millis(100),
            processes: (1..=count).map(|id| (id, Arc::new(Mutex::new(Process::Down)))).collect(),
            random: machines.world().fork_random(),
            history: Arc::default(),
            operation_count: 0,
            start: Box::new(start),
            seed,
            machines,
        };
        cluster.heal();
        cluster
    }

    /// Returns the world, for other faults and for its trace.
    pub fn world(&self) -> &World {
        self.machines.world()
    }

    /// Returns the nodes that run, by their ids.
    pub fn nodes(&self) -> BTreeMap<u64, N> {
        let running = |(id, process): (&u64, &Arc<Mutex<Process<N>>>)| match &*process.lock() {
            Process::Running(node) => Some((*id, node.clone())),
            _ => None,
        };
        self.processes.iter().filter_map(running).collect()
    }

    /// Runs a function on a node, and lets time pass until it returns.
    ///
    /// # Panics
    /// Panics if the node does not run, or if the function takes more than two virtual minutes.
    pub fn on<T, F>(&self, id: u64, function: impl FnOnce(N) -> F) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let node = self.nodes().remove(&id).unwrap_or_else(|| panic!("node {id} does not run"));
        let task = self.world().runtime(id).spawn("test", function(node));
        let observer = self.world().observer();
        match self.world().run(async move { observer.timeout(WAIT_MAX, task).await }) {
            Ok(Ok(result)) => result,
            _ => panic!("the function at node {id} has not returned within {WAIT_MAX:?}"),
        }
    }

    /// As [`Cluster::on`], but repeats the function each second until it succeeds.
    ///
    /// # Panics
    /// Panics with the last error after two virtual minutes.
    #[track_caller]
    pub fn until_ok<T, E, F>(&mut self, id: u64, function: impl Fn(N) -> F) -> T
    where
        T: Send + 'static,
        E: fmt::Display + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let end = self.world().now() + WAIT_MAX;
        loop {
            match self.on(id, &function) {
                Ok(value) => return value,
                Err(error) => {
                    assert!(self.world().now() < end, "node {id} still fails after {WAIT_MAX:?}: {error:#}")
                }
            }
            self.pass(Duration::from_secs(1));
        }
    }

    /// Lets virtual time pass.
    pub fn pass(&mut self, time: Duration) {
        let end = self.world().now() + time;
        while self.world().now() < end {
            let sleep = self.world().observer().sleep(STEP.min(end - self.world().now()));
            self.world().run(sleep);
            self.restart(|process| matches!(process, Process::Failed(_)));
        }
    }

    /// Lets time pass until `condition` holds for each node that runs.
    ///
    /// # Panics
    /// Panics after two virtual minutes.
    #[track_caller]
    pub fn until_all(&mut self, condition: impl Fn(&N) -> bool) {
        let has_held = self.wait(|cluster| cluster.nodes().values().all(&condition));
        assert!(has_held, "the condition does not hold for all nodes within {WAIT_MAX:?}");
    }

    /// Ends the process of a node, as `kill -9` does. Its disk keeps what was written.
    pub fn crash(&mut self, id: u64) {
        self.world().crash(id);
        *self.processes[&id].lock() = Process::Down;
    }

    /// As [`Cluster::crash`], but the disk may lose what was not synced.
    pub fn cut_power(&mut self, id: u64) {
        self.crash(id);
        self.machines.cut_power(id);
    }

    /// Cuts the power of all nodes at once, and then does the same as [`Cluster::heal`].
    pub fn blackout(&mut self) {
        for id in self.machines.ids() {
            self.cut_power(id);
        }
        self.heal();
    }

    /// Cuts all links between these nodes and the others.
    pub fn partition(&mut self, side: &[u64]) {
        self.machines.partition(side);
    }

    /// Ends all faults, and lets time pass until every node runs.
    ///
    /// # Panics
    /// Panics if a node does not start within two virtual minutes.
    pub fn heal(&mut self) {
        self.end_faults();
        if self.wait(|cluster| cluster.nodes().len() == cluster.processes.len()) {
            return;
        }
        // The last step has restarted the nodes that had failed. Their reasons are of interest.
        self.world().run(self.world().observer().sleep(WAIT_MAX));
        for (id, process) in &self.processes {
            match &*process.lock() {
                Process::Failed(error) => panic!("node {id} does not start: {error}"),
                Process::Down | Process::Starting => panic!("the start of node {id} does not return"),
                Process::Running(_) => {}
            }
        }
    }

    /// As [`Cluster::heal`], without waiting.
    pub(crate) fn end_faults(&mut self) {
        self.machines.heal_links();
        self.restart(|process| matches!(process, Process::Down));
        for id in self.machines.ids() {
            self.world().resume(id);
        }
    }

    /// Lets time pass until `condition` holds. Returns false if that takes too long.
    pub(crate) fn wait(&mut self, condition: impl Fn(&Self) -> bool) -> bool {
        let end = self.world().now() + WAIT_MAX;
        while !condition(self) {
            if self.world().now() >= end {
                return false;
            }
            self.pass(STEP);
        }
        true
    }

    fn restart(&self, is_due: fn(&Process<N>) -> bool) {
        for (&id, process) in &self.processes {
            if !is_due(&process.lock()) {
                continue;
            }
            *process.lock() = Process::Starting;
            let host = self.machines.boot(id, Machines::address(id));
            let runtime = host.runtime.clone();
            let started = (self.start)(host);
            let process = Arc::clone(process);
            runtime.spawn("start", async move {
                let started = started.await;
                *process.lock() = started.map_or_else(Process::Failed, Process::Running);
            });
        }
    }
}

impl<N> fmt::Debug for Cluster<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cluster").field(&self.machines).finish()
    }
}
