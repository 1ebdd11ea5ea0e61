//! Operator who leads the sites through a [`Scenario`]. Orders are interrupted, hit by faults, and repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_client::api::{
    FollowOrder, FollowPhase, FollowStatus, Following, InspectRequest, KvStandbyClient, SourceConfig,
    SourceKind,
};
use rpc_core::runtime::{Instant, Runtime};

use super::faults::{self, time_between};
use super::sites::{Begun, Site, Sites, Trouble, address};
use super::{Hindrance, Scenario};
use crate::checker::loss::Loss;
use crate::runner::Coverage;
use crate::workload::{Worker, switch};

/// State of the sites after the last step.
pub(super) struct Outcome {
    /// Site that takes writes. The other one follows it.
    pub(super) primary: Site,
    /// Writes that the first site has lost, if the switch from it was forced.
    pub(super) loss: Option<Loss>,
}

pub(super) struct Operator<'a> {
    sites: &'a Sites,
    clock: Runtime,
    worker: Worker,
    scenario: Scenario,
    /// Site that follows, or is about to.
    follower: Site,
    /// Highest number of orders that each site has shown.
    order_counts: BTreeMap<Site, u64>,
    step: Step,
}

/// Step that the operator is at.
struct Step {
    name: &'static str,
    deadline: Instant,
    /// Number of faults that may still be aimed at its orders.
    strikes_left: u64,
    /// Last status or refusal, for the message if the step does not end.
    last_answer: String,
}

impl<'a> Operator<'a> {
    pub(super) fn new(sites: &'a Sites, worker: Worker, scenario: Scenario) -> Self {
        let clock = sites.clock();
        let step = Step {
            name: "found",
            deadline: clock.now() + STEP_TIME_MAX,
            strikes_left: 0,
            last_answer: String::new(),
        };
        Self { sites, clock, worker, scenario, follower: Site::Second, order_counts: BTreeMap::new(), step }
    }

    /// Waits until both clusters are founded.
    pub(super) async fn await_clusters(&mut self) -> Result<(), String> {
        let is_founded = |site| {
            let servers = self.sites.servers(site);
            servers.len() == site.nodes().len() && servers.iter().all(|it| it.1.node().cluster().is_some())
        };
        while !Site::BOTH.into_iter().all(is_founded) {
            self.pause().await?;
        }
        Ok(())
    }

    /// Performs all steps. `hidden` hides the second site from the clients.
    ///
    /// # Errors
    /// Fails if a step does not end in time, following halts, or an answer is wrong.
    pub(super) async fn run(&mut self, hidden: Begun) -> Result<Outcome, String> {
        let begun = self.clock.now();
        self.let_clients_work().await?;
        self.write_large_revision().await;
        self.start(false, Some(hidden)).await?;
        self.write_large_revision().await;
        self.let_clients_work().await?;
        if self.scenario.has_small_history {
            self.outrun_follower().await?;
        }
        self.verify().await?;
        if self.one_in(2) {
            self.abort_switch().await?;
            self.let_clients_work().await?;
        }
        let mut loss = None;
        if self.scenario.loses_source {
            loss = Some(self.lose_source().await?);
        } else {
            self.change_roles().await?;
        }
        if self.scenario.switches_back {
            self.change_roles().await?;
        }
        let Coverage { duration, faults, acknowledged, .. } = Coverage::SEED;
        while self.clock.now() < begun + duration
            || self.sites.effects().values().sum::<u64>() < faults
            || self.worker.recorder.acknowledged() < acknowledged
        {
            self.let_clients_work().await?;
        }
        self.verify().await?;
        Ok(Outcome { primary: self.follower.other(), loss })
    }

    /// Switches as planned, and lets the old site follow the new one.
    async fn change_roles(&mut self) -> Result<(), String> {
        self.switch().await?;
        self.let_clients_work().await?;
        self.follower = self.follower.other();
        self.start(false, None).await?;
        self.let_clients_work().await
    }

    /// Writes a large revision if the scenario has them, and causes a trouble while it is followed.
    async fn write_large_revision(&mut self) {
        if self.scenario.has_large_values {
            let source = self.follower.other().nodes();
            switch::write_large(&mut self.worker, &source).await;
            self.strike_soon();
        }
    }

    /// Waits until some writes and reads have succeeded.
    async fn let_clients_work(&mut self) -> Result<(), String> {
        self.begin("let the clients work");
        let recorder = self.worker.recorder.clone();
        let first_write_count = recorder.acknowledged_writes();
        let until = self.clock.now() + time_between(&mut self.worker.random, 1_000, 2_500);
        while self.clock.now() < until || recorder.acknowledged_writes() < first_write_count + WRITES_PER_STEP
        {
            self.pause().await?;
            self.clock.sleep(WORK_PAUSE).await;
            self.status().await?;
        }
        Ok(())
    }

    /// Makes a site follow the other one, and then shows it to the clients.
    async fn start(&mut self, replace: bool, hidden: Option<Begun>) -> Result<(), String> {
        self.begin(if replace { "start, and replace the keys" } else { "start" });
        let endpoints = self.follower.other().nodes().into_iter().map(|node| address(node).to_string());
        let source = Box::new(SourceConfig::new(SourceKind::Cluster, endpoints.collect()));
        self.order(FollowOrder::Start { source, replace }).await?;
        if let Some(hidden) = hidden {
            // A node that has not applied the order still answers for the cluster that it was.
            for node in self.follower.nodes() {
                let node: KvStandbyClient = self.worker.client.service(address(node));
                let status = || node.follow_status(false).timeout(STATUS_TIMEOUT).once();
                while !status().await.is_ok_and(|status| status.following.is_some()) {
                    self.pause().await?;
                }
            }
            self.sites.end(hidden);
        }
        self.await_copy(0).await
    }

    /// Waits until the follower has a whole copy with at least this revision. Reads it without a pause while it changes.
    async fn await_copy(&mut self, revision: u64) -> Result<(), String> {
        loop {
            self.pause().await?;
            let Some((status, following)) = self.following().await? else { continue };
            if following.copied_keys.is_none() && following.has_copy && status.revision >= revision {
                return Ok(());
            }
            if let Some(node) = self.any_node().filter(|_| following.copied_keys.is_some()) {
                switch::read_during_copy(&self.worker, address(node), node).await;
            }
        }
    }

    /// Cuts the sites from each other until the source has compacted what the follower needs next.
    async fn outrun_follower(&mut self) -> Result<(), String> {
        self.begin("outrun the follower");
        let source = self.follower.other();
        let cut = self.sites.begin(Trouble::Cut(source.nodes()));
        let followed = self.sites.newest_revision(source);
        self.write_large_revision().await;
        while self.sites.oldest_revision(source) <= followed + 1 {
            self.pause().await?;
        }
        self.sites.end(cut);
        self.await_copy(followed + 2).await
    }

    /// Has the follower compare all its keys with the source.
    async fn verify(&mut self) -> Result<(), String> {
        self.begin("verify");
        let mut next = None;
        loop {
            self.pause().await?;
            self.status().await?;
            let Some(node) = self.any_service() else { continue };
            let request = InspectRequest { source: None, next: next.take() };
            match node.follow_inspect(request).timeout(ORDER_TIMEOUT).once().await {
                Ok(page) if !page.findings.is_empty() => {
                    return Err(format!("the follower differs from its source: {:?}", page.findings));
                }
                Ok(page) if page.is_last => return Ok(()),
                Ok(page) => next = Some(page.next),
                Err(error) => self.step.last_answer = error.to_string(),
            }
        }
    }

    /// Begins a switch, and aborts it at any stage.
    async fn abort_switch(&mut self) -> Result<(), String> {
        self.begin("begin a switch, and abort it");
        self.order(FollowOrder::Switch).await?;
        let most_ms = if self.one_in(2) { 100 } else { 1_500 };
        self.clock.sleep(time_between(&mut self.worker.random, 0, most_ms)).await;
        self.order(FollowOrder::Abort).await?;
        while self.following().await?.is_none_or(|(_, following)| following.is_fencing) {
            self.pause().await?;
        }
        Ok(())
    }

    /// Makes the follower independent, while a writer is as fast as it can be.
    async fn switch(&mut self) -> Result<(), String> {
        self.begin("switch");
        let source = self.follower.other();
        let mut nodes = source.nodes();
        nodes.retain(|node| Some(*node) != self.sites.leader(source));
        self.worker.random.shuffle(&mut nodes);
        let trouble = match self.scenario.hindrance {
            Some(Hindrance::DistantNode) => Some(self.sites.begin(Trouble::Distant(nodes[0]))),
            Some(Hindrance::Backlog) => {
                let narrow = self.sites.begin(Trouble::Narrow(source));
                switch::write_large(&mut self.worker, &nodes).await;
                Some(narrow)
            }
            None => None,
        };
        let rush = self.clock.spawn("rush", switch::rush(&mut self.worker, nodes[0]));
        self.pursue_switch().await?;
        if let Some(trouble) = trouble {
            self.sites.end(trouble);
        }
        rush.await.map_err(|_| "a client ended early".to_owned())
    }

    async fn pursue_switch(&mut self) -> Result<(), String> {
        let mut hesitation = self.one_in(4).then(|| time_between(&mut self.worker.random, 500, 4_000));
        loop {
            self.pause().await?;
            let source_revision = self.sites.newest_revision(self.follower.other());
            let Some(status) = self.status().await? else { continue };
            match status.following.map(|following| following.phase) {
                None => return self.order(FollowOrder::Finish).await.map(drop),
                Some(FollowPhase::Following) => drop(self.attempt(&FollowOrder::Switch).await),
                Some(FollowPhase::Ready) if status.revision < source_revision => {
                    let revision = status.revision;
                    return Err(format!(
                        "the follower is ready at revision {revision}, and its source has {source_revision}"
                    ));
                }
                Some(FollowPhase::Ready) => match hesitation.take() {
                    Some(time) => self.clock.sleep(time).await,
                    None => drop(self.attempt(&FollowOrder::Finish).await),
                },
                Some(FollowPhase::Switching | FollowPhase::Halted(_)) => {}
            }
        }
    }

    /// Loses the source with its last writes, forces the switch, and later lets the old site follow the new one.
    async fn lose_source(&mut self) -> Result<Loss, String> {
        self.begin("lose the source");
        let source = self.follower.other();
        let is_switching = self.one_in(3);
        if is_switching {
            self.order(FollowOrder::Switch).await?;
            self.clock.sleep(time_between(&mut self.worker.random, 0, 100)).await;
        }
        let cut = self.sites.begin(Trouble::Cut(source.nodes()));
        self.clock.sleep(time_between(&mut self.worker.random, 300, 1_500)).await;
        let down = self.sites.begin(Trouble::Down(source.nodes()));
        self.sites.end(cut);
        // No holder relies on a lock of the source after this time.
        self.clock.sleep(OUTAGE).await;

        self.begin("force the switch");
        let time = self.worker.recorder.now();
        let status = self.order(FollowOrder::Force).await?;
        let switched = status.switched.filter(|switched| switched.was_forced);
        let last_kept = switched.ok_or("the status does not show the forced switch")?.revision;
        self.let_clients_work().await?;

        // The old site comes back as a cluster that takes writes.
        let hidden = self.sites.begin(Trouble::Hidden(source));
        self.sites.end(down);
        self.follower = source;
        self.start(true, Some(hidden)).await?;
        self.let_clients_work().await?;
        Ok(Loss { last_kept, time })
    }

    /// Gives an order until it succeeds, and sometimes once more.
    async fn order(&mut self, order: FollowOrder) -> Result<FollowStatus, String> {
        let mut is_repeated = self.one_in(3);
        loop {
            self.pause().await?;
            if let Some(status) = self.attempt(&order).await
                && !std::mem::take(&mut is_repeated)
            {
                return Ok(status);
            }
        }
    }

    /// Sends an order to one node. Some attempts are given up at once, and a fault follows some.
    async fn attempt(&mut self, order: &FollowOrder) -> Option<FollowStatus> {
        let node = self.any_service()?;
        if self.step.strikes_left > 0 && self.one_in(3) {
            self.step.strikes_left -= 1;
            self.strike_soon();
        }
        let patience =
            if self.one_in(4) { time_between(&mut self.worker.random, 0, 30) } else { ORDER_TIMEOUT };
        let call = node.follow_order(order.clone()).timeout(ORDER_TIMEOUT).once();
        let answer = self.clock.timeout(patience, call.into_future()).await;
        self.clock.trace(|| format!("order {order:?}: {answer:?}"));
        match answer.ok()? {
            Ok(status) => {
                self.is_latest(&status);
                Some(status)
            }
            Err(error) => {
                self.step.last_answer = format!("{order:?}: {error}");
                self.clock.sleep(WORK_PAUSE).await;
                None
            }
        }
    }

    /// Causes a trouble while the next order is committed or carried out.
    fn strike_soon(&mut self) {
        let sites = self.sites.clone();
        let mut random = self.worker.random.fork();
        self.clock.spawn("strike", async move {
            sites.clock().sleep(time_between(&mut random, 0, 150)).await;
            sites.suffer(faults::draw(&sites, &mut random), time_between(&mut random, 100, 1_500));
        });
    }

    /// Returns the status of a node of the follower, unless it is silent or lacks an order.
    async fn status(&mut self) -> Result<Option<FollowStatus>, String> {
        let Some(node) = self.any_service() else { return Ok(None) };
        let Ok(status) = node.follow_status(self.one_in(2)).timeout(STATUS_TIMEOUT).once().await else {
            return Ok(None);
        };
        if let Some(Following { phase: FollowPhase::Halted(reason), .. }) = &status.following {
            return Err(format!("following has halted: {reason}"));
        }
        self.step.last_answer = format!("{status:?}");
        Ok(self.is_latest(&status).then_some(status))
    }

    async fn following(&mut self) -> Result<Option<(FollowStatus, Following)>, String> {
        let status = self.status().await?;
        Ok(status.and_then(|status| Some((status.clone(), status.following?))))
    }

    /// Notes the number of orders in a status, and returns whether no earlier status had more.
    fn is_latest(&mut self, status: &FollowStatus) -> bool {
        let count = self.order_counts.entry(self.follower).or_default();
        *count = status.order_count.max(*count);
        *count == status.order_count
    }

    /// Returns a running node of the follower.
    fn any_node(&mut self) -> Option<u64> {
        self.worker.random.pick(&self.sites.servers(self.follower)).map(|(node, _)| *node)
    }

    fn any_service(&mut self) -> Option<KvStandbyClient> {
        let node = self.any_node()?;
        Some(self.worker.client.service(address(node)))
    }

    fn begin(&mut self, name: &'static str) {
        let recorder = &self.worker.recorder;
        recorder.end_event(recorder.begin_event("operator".to_owned(), name.to_owned()));
        let deadline = self.clock.now() + STEP_TIME_MAX;
        self.step = Step { name, deadline, strikes_left: STRIKES_PER_STEP, last_answer: String::new() };
    }

    /// Waits a moment, and fails if the time of the step is over.
    async fn pause(&self) -> Result<(), String> {
        let Step { name, deadline, last_answer, .. } = &self.step;
        if self.clock.now() >= *deadline {
            return Err(format!("the step `{name}` did not end within {STEP_TIME_MAX:?}: {last_answer}"));
        }
        self.clock.sleep(POLL_PAUSE).await;
        Ok(())
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.worker.random.below(count) == 0
    }
}

/// Time in which each step must end, in spite of the faults.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);
/// Number of writes that must succeed between two steps.
const WRITES_PER_STEP: u64 = 10;
/// Maximum number of faults that are aimed at the orders of one step.
const STRIKES_PER_STEP: u64 = 2;
/// Time between the loss of the source and the order to force the switch.
const OUTAGE: Duration = Duration::from_millis(1_500);
/// Timeout of an order. A forced switch first waits 2 s for the source.
const ORDER_TIMEOUT: Duration = Duration::from_secs(3);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_PAUSE: Duration = Duration::from_millis(20);
/// Further pause while nothing is expected soon.
const WORK_PAUSE: Duration = Duration::from_millis(150);
