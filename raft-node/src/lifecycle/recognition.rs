//! Contact with the other members of this node's cluster. It shows whether this node's data is the newest, and at which
//! addresses the members answer.

use std::sync::Arc;

use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;

use super::introduction::MEET_TIMEOUT;
use super::{Lifecycle, Running};
use crate::bootstrap::decision::report::{Report, Via};
use crate::bootstrap::introduction::Introduction;
use crate::consensus::old_copy::Standing;
use crate::network::messages::{Denied, Header};

impl Lifecycle {
    /// Introduces this node to the node at `address`, and processes the answer.
    pub(crate) async fn meet_at(self: &Arc<Self>, address: &str, deadline: Instant) -> Option<Introduction> {
        let network = self.network.get()?;
        let other = network.hello(address, &self.introduction(None), deadline).await.ok()?;
        let own = self.identity();
        let is_same = other.cluster.is_none() || own.cluster == other.cluster;
        if own.cluster.is_some() && is_same && own.incarnation != other.name.incarnation {
            // The membership is not known before Raft runs. An address found earlier is compared with it
            // later.
            let written = self.written_address(other.name.incarnation);
            if written.is_none_or(|written| written != address) {
                network.addresses.seen_at(other.name.incarnation, address.to_owned());
            }
        }
        self.hear_answer(other.clone(), Via::Answer(address.to_owned()));
        Some(other)
    }

    /// Records the connection of a node that introduces itself. One that has no vote, or does not know this node, makes no other
    /// call.
    pub(crate) fn note_greeter(&self, other: &Introduction, ctx: &Ctx) {
        let Some(network) = self.network.get() else { return };
        // An address that this node's settings do not list may be a mistake, so a newcomer must answer there.
        let is_listed = |address: &&str| self.config.members.iter().any(|(_, listed)| listed == address);
        let address = other.address.as_deref().filter(is_listed);
        network.return_paths.note(other.name.incarnation, ctx, self.runtime.now(), address);
    }

    /// Asks an unknown caller who it is, if some member is silent: its connection may be the only way to that member. Followers
    /// check their links with a call that names nobody.
    pub(crate) fn identify_caller(self: &Arc<Self>, ctx: Ctx) {
        let Some(network) = self.network.get().filter(|network| network.may_lack_path(&ctx)).cloned() else {
            return;
        };
        let lifecycle = Arc::clone(self);
        self.runtime.spawn("identify a caller", async move {
            let deadline = lifecycle.runtime.now() + MEET_TIMEOUT;
            if let Ok(other) = network.hello_back(&ctx.caller, &lifecycle.introduction(None), deadline).await
            {
                lifecycle.note_greeter(&other, &ctx);
            }
        });
    }

    /// Exchanges introductions with the sender of a message, before the first message of its process is
    /// accepted. Either node may have an older copy of its data without knowing it.
    pub(crate) async fn acquaint(
        self: &Arc<Self>,
        running: &Running,
        header: &Header,
        ctx: &Ctx,
    ) -> Result<(), Denied> {
        let (from, process) = (header.from.incarnation, ctx.client_id);
        if self.contacts.lock().met.get(&from) == Some(&process) {
            return Ok(());
        }
        // Boxed because it is large, and every message would carry it.
        Box::pin(self.meet_caller(running, header, ctx)).await
    }

    async fn meet_caller(
        self: &Arc<Self>,
        running: &Running,
        header: &Header,
        ctx: &Ctx,
    ) -> Result<(), Denied> {
        let (from, process) = (header.from.incarnation, ctx.client_id);
        let own = self.introduction(None);
        let deadline = ctx.deadline.min(self.runtime.now() + MEET_TIMEOUT);
        let answer = running.network.hello_back(&ctx.caller, &own, deadline).await;
        let other = answer.map_err(|_| Denied::NotRunning)?;
        if other.name.incarnation != from || other.cluster != Some(running.cluster) {
            return Err(Denied::NotRunning);
        }
        if other.is_too_old() {
            self.hear(other, Via::Call(header.to));
            return Err(Denied::NotRunning);
        }
        if self.is_clone(running, &other, ctx).await {
            running.network.return_paths.note_clone(process);
            return Err(Denied::NotRunning);
        }
        let is_older = other.progress.is_some_and(|progress| progress.last < own.memory.of(from));
        let now = self.runtime.now();
        let is_fork = self.is_apart_from(&other)
            || Report::new(other.clone(), now).has_forked_from(&Report::new(own, now));
        self.hear_answer(other, Via::Call(header.to));
        if is_fork {
            // Its entries would overwrite committed ones. The decision ends one of the two sides.
            return Err(Denied::NotRunning);
        }
        self.contacts.meet(from, process);
        if is_older {
            // The sender has just learned this, and contacts the other members before it sends more.
            return Err(Denied::NotRunning);
        }
        self.check(running, header)
    }

    /// Returns whether another process with the folder of `caller` answers at that member's address.
    async fn is_clone(&self, running: &Running, caller: &Introduction, ctx: &Ctx) -> bool {
        let network = &running.network;
        let is_elsewhere = |written: &String| network.address_of(written) != Some(ctx.address);
        let Some(written) = self.written_address(caller.name.incarnation).filter(is_elsewhere) else {
            return false;
        };
        // Nothing answers there if the member has moved, and its call must still succeed.
        let now = self.runtime.now();
        let patience = (network.timers.heartbeat + network.round_trips(1)).min((ctx.deadline - now) / 2);
        let there = network.hello(&written, &self.introduction(None), now + patience).await;
        there.is_ok_and(|there| there.name == caller.name && there.info.process != caller.info.process)
    }

    /// Processes the answer of a node to which this one introduced itself.
    fn hear_answer(self: &Arc<Self>, other: Introduction, via: Via) {
        let (cluster, incarnation) = (other.cluster, other.name.incarnation);
        let standing = other.progress.zip(other.voters.clone());
        self.hear(other, via);
        if cluster.is_some()
            && cluster == self.identity().cluster
            && let Some((progress, voters)) = standing
            && let Standing::Asking(answers) = &mut self.contacts.lock().standing
        {
            answers.add(incarnation, progress, voters);
        }
    }

    /// Processes what another member of the same cluster knows about the members, including this node.
    pub(super) fn hear_member(self: &Arc<Self>, other: &Introduction) {
        let own = self.identity().incarnation;
        self.find_member(other);
        if self.identity().ancestry.is_none()
            && let Some(ancestry) = other.info.ancestry.clone()
        {
            self.amend_identity(|identity| identity.ancestry = Some(ancestry));
        }
        let progress = self.progress();
        let is_older_copy =
            self.contacts.hear(other, progress.last, self.hears_leader().then_some(progress.vote));
        if !is_older_copy {
            return;
        }
        self.guard.restore();
        let remembered = other.memory.of(own).index();
        let lifecycle = Arc::clone(self);
        self.runtime.spawn("catch up", async move {
            if let Some(running) = lifecycle.running() {
                running.raft.runtime_config().elect(false);
            }
            // After a restart, the member that knows this may be gone. A failure of the disk stops the node.
            if !lifecycle.save_is_old_copy(true).await {
                return;
            }
            tracing::warn!(
                log_end = progress.last.index(),
                remembered,
                "this data is an older copy: this node acknowledged entries that it does not hold. It takes no \
                 full part until it holds them again"
            );
            lifecycle.catch_up().await;
        });
    }

    /// Looks for a member at the address in its introduction, if it is not known to be there.
    pub(super) fn find_member(self: &Arc<Self>, other: &Introduction) {
        let (own, incarnation) = (self.identity().incarnation, other.name.incarnation);
        let Some(network) = self.network.get().filter(|_| incarnation != own) else { return };
        if let Some(address) =
            other.seen_at.as_ref().filter(|seen| Some(seen.as_str()) == self.given_address())
        {
            network.addresses.seen_only_at(own, address.clone());
        }
        let Some(written) = self.written_address(incarnation) else { return };
        let known = network.addresses.moved(incarnation);
        let named = other.address.as_ref().filter(|named| *named != known.as_ref().unwrap_or(&written));
        let Some(address) = named.cloned() else { return };
        let lifecycle = Arc::clone(self);
        let network = Arc::clone(network);
        self.runtime.spawn("find a member", async move {
            // A member that still answers at its address has not moved: the other one may be a clone's.
            let there = network
                .hello(&written, &lifecycle.introduction(None), lifecycle.runtime.now() + MEET_TIMEOUT)
                .await;
            if there.is_ok_and(|there| there.name.incarnation == incarnation) {
                network.addresses.forget_unless_only(incarnation);
            } else if address != written {
                lifecycle.meet_at(&address, lifecycle.runtime.now() + MEET_TIMEOUT).await;
            }
        });
    }

    /// Returns the address of a member in the replicated membership.
    fn written_address(&self, incarnation: u128) -> Option<String> {
        let membership = self.engine.membership();
        let mut members = membership.nodes();
        let member = members.find(|(_, member)| member.incarnation == incarnation);
        member.map(|(_, member)| member.address.clone())
    }
}
