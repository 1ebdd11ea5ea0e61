//! Asks other nodes about themselves, from the start of a node to its end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use rpc_core::rpc::Ctx;

use super::Lifecycle;
use super::introduction::{MEET_PAUSE, MEET_TIMEOUT};
use crate::bootstrap::decision::report::Via;
use crate::bootstrap::decision::verdict::{Decision, Wait};
use crate::network::messages::Header;
use crate::storage::identity::Transit;

impl Lifecycle {
    /// Keeps the facts of the decision up to date until the node stops. A member of a healthy cluster asks nobody.
    pub(super) async fn survey(self: Arc<Self>) {
        let identity = self.identity();
        let may_begin = identity.cluster.is_none() || matches!(identity.transit, Some(Transit::Restored(_)));
        if may_begin && !self.settings.further.is_empty() {
            self.runtime.spawn("search", Arc::clone(&self).search());
        }
        loop {
            for address in self.with_facts(|facts| facts.addresses_to_ask()) {
                if self.lock().asking.insert(address.clone()) {
                    self.runtime.spawn("ask", Arc::clone(&self).ask(address));
                }
            }
            let is_hurried = matches!(
                self.lock().decision,
                Decision::Wait(
                    Wait::Listening
                        | Wait::Founder
                        | Wait::Founders(_)
                        | Wait::Restorers(_)
                        | Wait::Heirs(_)
                        | Wait::Successor { .. }
                        | Wait::OtherState(_)
                )
            );
            // A listed member that starts empty must hear of a restore before it founds a cluster.
            let is_growing = self.awaited_voters().is_some();
            if !self.pause(if is_hurried || is_growing { MEET_PAUSE } else { INTERVAL }).await {
                return;
            }
            self.end_rejoining();
            self.end_growing();
            self.forget_rival();
            self.consider();
        }
    }

    async fn ask(self: Arc<Self>, address: String) {
        if self.network.get().is_some_and(|network| network.is_own(&address)) {
            self.hear(self.introduction(None), Via::Answer(address.clone()));
        } else {
            self.meet_at(&address, self.runtime.now() + MEET_TIMEOUT).await;
        }
        self.lock().asking.remove(&address);
    }

    /// Returns whether the host in `address` has had an IP address since the start.
    pub(crate) fn is_resolved(&self, address: &str) -> bool {
        self.network.get().is_some_and(|network| network.address_of(address).is_some())
    }

    /// Asks at the further addresses until Raft runs. Most of them do not exist.
    async fn search(self: Arc<Self>) {
        let Some(network) = self.network.get() else { return };
        while self.running().is_none() {
            let introduction = self.introduction(None);
            let asked = self.settings.further.iter().map(|address| async {
                if let Some(other) = network.probe(address, &introduction).await {
                    self.hear(other, Via::Answer(address.clone()));
                }
            });
            join_all(asked).await;
            self.lock().is_searching = false;
            self.consider();
            if !self.pause(INTERVAL).await {
                return;
            }
        }
    }

    /// Asks the sender of a message that was meant for another node or cluster about itself.
    pub(crate) fn ask_caller(self: &Arc<Self>, header: Header, ctx: &Ctx) {
        let address = ctx.address.to_string();
        {
            let mut state = self.lock();
            // A call for another node of this cluster may be meant for the one that has replaced this folder.
            let is_meant =
                state.identity.cluster == Some(header.cluster) && state.identity.name() == header.to;
            if is_meant && state.is_launching
                || state.asking.len() >= ASKING_MAX
                || !state.asking.insert(address.clone())
            {
                return;
            }
        }
        let lifecycle = Arc::clone(self);
        let caller = ctx.caller.clone();
        self.runtime.spawn("ask a caller", async move {
            let deadline = lifecycle.runtime.now() + INTERVAL;
            if let Some(network) = lifecycle.network.get()
                && let Ok(other) = network.hello_back(&caller, &lifecycle.introduction(None), deadline).await
            {
                lifecycle.hear(other, Via::Call(header.to));
                // A leader calls with every heartbeat.
                lifecycle.pause(MEET_TIMEOUT).await;
            }
            lifecycle.lock().asking.remove(&address);
        });
    }

    /// Returns the number of listed members, until a cluster that this node has restored has had as many voters.
    pub(crate) fn awaited_voters(&self) -> Option<usize> {
        (self.lock().identity.transit == Some(Transit::Growing)).then_some(self.config.members.len())
    }

    /// Returns whether the node must hold clients back, because most listed members are no voters yet.
    pub(crate) fn lacks_majority(&self) -> bool {
        if !self.availability.lacks_majority.load(Ordering::Relaxed) {
            return false;
        }
        let lacks = 2 * self.engine.membership().voter_ids().count() <= self.config.members.len();
        self.availability.lacks_majority.fetch_and(lacks, Ordering::Relaxed);
        lacks
    }

    /// Lets a restored node go on without the members that are silent.
    pub(crate) fn give_up_absent(&self) {
        self.lock().has_given_up = true;
    }

    /// Replaces this node's objection to founding a cluster.
    pub(crate) fn set_objection(self: &Arc<Self>, objection: Option<String>) {
        self.lock().objection = objection;
        self.consider();
    }

    /// Overrules the evidence of earlier clusters at all founders, for [`ORDER_TIME`].
    pub(crate) fn start_over(self: &Arc<Self>) {
        self.lock().starts_over_until = Some(self.runtime.now() + ORDER_TIME);
        self.consider();
    }

    fn forget_rival(self: &Arc<Self>) {
        if self.identity().rival.is_some() && !self.has_left() && self.hears_leader() {
            self.amend_identity(|identity| {
                identity.rival = None;
                identity.successor = None;
                identity.is_premature = false;
            });
        }
    }

    fn end_growing(self: &Arc<Self>) {
        let is_over =
            |count| self.settings.is_forced || self.engine.membership().voter_ids().count() >= count;
        if self.awaited_voters().is_some_and(is_over) {
            self.amend_identity(|identity| drop(identity.transit.take_if(|it| *it == Transit::Growing)));
        }
    }

    /// Forgets the way back once this node has its place, so that it stays out if it is removed later.
    fn end_rejoining(self: &Arc<Self>) {
        let is_rejoining = |transit: &Transit| matches!(transit, Transit::Rejoining(_));
        let Some(running) = self.running() else { return };
        if !self.lock().identity.transit.as_ref().is_some_and(is_rejoining) {
            return;
        }
        let id = running.name.id;
        let (_, membership, registry) = self.engine.members();
        let is_registered = registry.of_node(id).is_some_and(|member| member.node == Some(id));
        if is_registered || membership.voter_ids().any(|voter| voter == id) {
            self.amend_identity(move |identity| drop(identity.transit.take_if(|it| is_rejoining(it))));
        }
    }
}

/// Time between two rounds of questions, unless a cluster is about to begin.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for which an order to start over holds. The lowest founder asks many times in it.
const ORDER_TIME: Duration = Duration::from_secs(2);
/// Number of open questions from which callers are not asked.
const ASKING_MAX: usize = 64;
