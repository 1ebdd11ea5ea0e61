//! A workload under faults, and the verdict on its history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::checker::{HistoryVerdict, STEPS_MAX, judge};
use crate::cluster::{Cluster, WAIT_MAX};
use crate::faults::Fault;
use crate::history::{self, History, Nemesis};
use crate::operation::Operation;

/// Maximum number of open operations of one node. The checker's time grows steeply with their number.
const OPEN_PER_NODE_MAX: usize = 4;

/// Results, faults and history of a workload.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report<T> {
    /// Results of the operations that have returned, in that order.
    pub results: Vec<T>,
    /// Number of operations that ended with a crash of their node. They may have taken effect.
    pub interrupted: usize,
    /// Faults, in their order.
    pub faults: Vec<Fault>,
    /// Requests that were recorded on this cluster, and its faults. [`history::HistoryWriter`] saves them for `jepsen-tests verdict`.
    pub history: History,
}

impl<N: Clone + Send + 'static> Cluster<N> {
    /// Calls `workload` again and again on random nodes, while faults come and go. Then it heals the cluster, waits for all
    /// operations, and checks that the requests which they have recorded are linearizable.
    ///
    /// # Panics
    /// Panics if they are not, if none has succeeded, if an operation does not return, or if a node does not start again.
    pub fn run<T, F>(&mut self, workload: impl Fn(N, Operation) -> F) -> Report<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let end = self.world().now() + self.duration;
        let open = self.machines.ids().into_iter().map(|id| (id, Arc::new(()))).collect();
        let mut load = Load { workload, open, results: Arc::default(), begun: 0 };
        let mut faults: Vec<Fault> = Vec::new();
        let mut deck: Vec<Fault> = Vec::new();
        while self.world().now() < end {
            let calm = self.draw_time(Duration::from_millis(1_500));
            load.continue_for(self, calm);

            // A fault finds the most when it hits operations in their midst.
            for (id, node) in self.nodes() {
                load.begin(self, id, node);
            }
            let head_start = self.draw_time(Duration::from_millis(6));
            self.pass(head_start);

            // Each kind has its turn before any comes again.
            if deck.is_empty() {
                deck = Fault::ALL.to_vec();
                self.random.shuffle(&mut deck);
            }
            let fault = deck.pop().expect("the deck was just filled");
            self.suffer(fault, &mut load);
            faults.push(fault);
        }

        self.heal();
        let is_quiet = self.wait(|_| load.open.values().all(|open| Arc::strong_count(open) == 1));
        assert!(is_quiet, "an operation has not returned within {WAIT_MAX:?} after the last fault");
        let history = self.history.lock().clone();
        check(&history);
        let results: Vec<T> = std::mem::take(&mut *load.results.lock());
        eprintln!(
            "seed {}: {} operations with {} recorded requests, under {} faults",
            self.seed,
            load.begun,
            history.operations.len(),
            faults.len()
        );
        Report { interrupted: load.begun - results.len(), results, faults, history }
    }

    /// Continues the load during one fault.
    fn suffer<T, F>(&mut self, fault: Fault, load: &mut Load<impl Fn(N, Operation) -> F, T>)
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let call = self.world().now().as_nanos() as u64;
        let hit = fault.begin(self);
        // Some faults end within an election, and some outlast the timeout of a request.
        let longest = Duration::from_secs(if self.random.below(6) == 0 { 8 } else { 2 });
        let time = self.draw_time(longest);
        load.continue_for(self, time);
        self.end_faults();
        let ret = Some(self.world().now().as_nanos() as u64);
        let nemesis = Nemesis { f: format!("{fault:?}"), value: Some(format!("{hit:?}")), call, ret };
        self.history.lock().nemeses.push(nemesis);
    }

    fn draw_time(&mut self, longest: Duration) -> Duration {
        Duration::from_micros(self.random.between(1, (longest.as_micros() as u64).max(1)))
    }
}

/// Operations of one run.
struct Load<W, T> {
    workload: W,
    /// Each open operation has a clone of its node's entry.
    open: BTreeMap<u64, Arc<()>>,
    results: Arc<Mutex<Vec<T>>>,
    begun: usize,
}

impl<W, T: Send + 'static> Load<W, T> {
    fn continue_for<N, F>(&mut self, cluster: &mut Cluster<N>, time: Duration)
    where
        N: Clone + Send + 'static,
        W: Fn(N, Operation) -> F,
        F: Future<Output = T> + Send + 'static,
    {
        let end = cluster.world().now() + time;
        while cluster.world().now() < end {
            let nodes: Vec<(u64, N)> = cluster.nodes().into_iter().collect();
            if let Some((id, node)) = cluster.random.pick(&nodes).cloned() {
                self.begin(cluster, id, node);
            }
            let pause = cluster.draw_time(cluster.interval * 2);
            cluster.pass(pause.min(end - cluster.world().now()));
        }
    }

    fn begin<N, F>(&mut self, cluster: &mut Cluster<N>, id: u64, node: N)
    where
        N: Clone + Send + 'static,
        W: Fn(N, Operation) -> F,
        F: Future<Output = T> + Send + 'static,
    {
        if Arc::strong_count(&self.open[&id]) > OPEN_PER_NODE_MAX {
            return;
        }
        self.begun += 1;
        cluster.operation_count += 1;
        let operation = Operation {
            number: cluster.operation_count,
            node: id,
            runtime: cluster.world().observer(),
            history: Arc::clone(&cluster.history),
        };
        let work = (self.workload)(node, operation);
        let open = Arc::clone(&self.open[&id]);
        let results = Arc::clone(&self.results);
        cluster.world().runtime(id).spawn("operation", async move {
            let result = work.await;
            results.lock().push(result);
            drop(open);
        });
    }
}

fn check(history: &History) {
    if history.operations.is_empty() {
        return;
    }
    assert!(history.operations.iter().any(history::Operation::is_ok), "no recorded request has succeeded");
    match judge(history, STEPS_MAX).verdict() {
        HistoryVerdict::Linearizable { .. } => {}
        HistoryVerdict::Violation(violation) => {
            let faults: Vec<String> = history.nemeses.iter().map(describe).collect();
            panic!("not linearizable: {violation}\nfaults, with times in nanoseconds:\n{}", faults.join("\n"))
        }
        HistoryVerdict::Undecided { why } => panic!("the checker cannot decide: {why}. Use more keys"),
    }
}

fn describe(Nemesis { f, value, call, ret }: &Nemesis) -> String {
    format!("  {f:<10} {} [{call}, {}]", value.as_deref().unwrap_or_default(), ret.unwrap_or_default())
}
