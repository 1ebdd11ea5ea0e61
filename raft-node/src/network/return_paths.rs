//! Connections that other nodes have opened to this one. A node has only one port, so it cannot escape a stale NAT entry by
//! sending from another. It calls a silent member over the member's own connection instead.
//!
//! Two processes with copies of one folder must never take turns as one member. So the connection of a process is not used
//! once another one was seen running beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::endpoint::ConnId;
use rpc_core::peer::Peer;
use rpc_core::rpc::{Ctx, Remote};
use rpc_core::runtime::Instant;

/// Latest connection of each node that has called this one.
#[derive(Debug, Default)]
pub(crate) struct ReturnPaths(Mutex<Callers>);

#[derive(Debug, Default)]
struct Callers {
    by_incarnation: BTreeMap<u128, Caller>,
    /// Processes that ran beside the one at their member's address, or beside an earlier caller.
    clones: BTreeSet<u128>,
    /// By incarnation: address at which another node has answered, and the time until which it is avoided.
    misled: BTreeMap<u128, (SocketAddr, Instant)>,
}

#[derive(Debug)]
struct Caller {
    connection: ConnId,
    process: u128,
    /// Process that has called before this one. It has ended, unless this one is a clone.
    earlier: Option<u128>,
    from: SocketAddr,
    since: Instant,
    /// Address that the node has given as its own. One that is no member yet is found by it.
    address: Option<String>,
}

impl ReturnPaths {
    /// Records that the node of `incarnation` has made the call of `ctx`, and was running at `alive_at`. `address` is the one
    /// that it gives as its own.
    pub(crate) fn note(&self, incarnation: u128, ctx: &Ctx, alive_at: Instant, address: Option<&str>) {
        let Some(connection) = ctx.caller.connection() else { return };
        let all = &mut *self.0.lock();
        let is_known = |it: &Caller| {
            it.connection == connection && (address.is_none() || it.address.as_deref() == address)
        };
        let known = all.by_incarnation.get(&incarnation);
        if known.is_some_and(is_known) || all.clones.contains(&ctx.client_id) {
            return;
        }
        // A call can wait here while its process ends and the next one starts. That does not show that both run.
        if known.is_some_and(|known| known.process != ctx.client_id && alive_at < known.since) {
            return;
        }
        let address = address.or_else(|| known?.address.as_deref()).map(str::to_owned);
        let earlier = match known {
            Some(known) if known.process == ctx.client_id => known.earlier,
            Some(&Caller { process, earlier, .. }) if earlier == Some(ctx.client_id) => {
                all.add_clone(process);
                None
            }
            known => known.map(|known| known.process),
        };
        let callers = &mut all.by_incarnation;
        if callers.len() >= CALLERS_MAX
            && let Some((&oldest, _)) = callers.iter().min_by_key(|(_, caller)| caller.since)
        {
            callers.remove(&oldest);
        }
        let caller = Caller {
            connection,
            process: ctx.client_id,
            earlier,
            from: ctx.address,
            since: ctx.runtime.now(),
            address,
        };
        callers.insert(incarnation, caller);
    }

    /// Records that another process than `process` answers at the address of its member.
    pub(crate) fn note_clone(&self, process: u128) {
        self.0.lock().add_clone(process);
    }

    /// Returns the incarnation of the latest node that has given `address` as its own.
    pub(super) fn caller_at(&self, address: &str) -> Option<u128> {
        let callers = &self.0.lock().by_incarnation;
        let there = callers.iter().filter(|(_, caller)| caller.address.as_deref() == Some(address));
        there.max_by_key(|(_, caller)| caller.since).map(|(incarnation, _)| *incarnation)
    }

    /// Returns whether it is known which node has opened `connection`.
    pub(super) fn has(&self, connection: ConnId) -> bool {
        self.0.lock().by_incarnation.values().any(|caller| caller.connection == connection)
    }

    /// Returns the latest connection of the node of `incarnation`.
    pub(super) fn connection_of(&self, incarnation: u128) -> Option<ConnId> {
        self.0.lock().by_incarnation.get(&incarnation).map(|caller| caller.connection)
    }

    /// Returns the way to the node of `incarnation`, whose address is `socket`.
    pub(super) fn route(&self, peer: &Peer, incarnation: u128, socket: SocketAddr, now: Instant) -> Route {
        let all = self.0.lock();
        // Without NAT, both connections take the same path.
        let is_other_path = |caller: &&Caller| caller.from != socket && !all.clones.contains(&caller.process);
        let Some(caller) = all.by_incarnation.get(&incarnation).filter(is_other_path) else {
            return Route::plain(peer.remote(socket));
        };
        if all.misled.get(&incarnation).is_some_and(|(at, until)| *at == socket && now < *until)
            && let Some(remote) = peer.remote_back(socket, caller.connection)
        {
            return Route::plain(remote);
        }
        let has_rival = peer.process_at(socket).is_some_and(|there| there != caller.process);
        Route {
            remote: peer.remote_or_back(socket, caller.connection),
            suspect: has_rival.then_some(caller.process),
        }
    }

    /// Records that another node has answered a call for that of `incarnation` at `socket`. A stale NAT entry does that if its
    /// target was given to the other one.
    pub(super) fn note_misled(&self, incarnation: u128, socket: SocketAddr, now: Instant) {
        let misled = &mut self.0.lock().misled;
        misled.retain(|_, (_, until)| now < *until);
        misled.insert(incarnation, (socket, now + MISLED_TIME));
    }
}

/// Way to a node for one call.
pub(super) struct Route {
    pub(super) remote: Remote,
    /// Process that has called as this node, although the call goes to another one. It is a clone if that one answers as this node.
    pub(super) suspect: Option<u128>,
}

impl Route {
    pub(super) const fn plain(remote: Remote) -> Self {
        Self { remote, suspect: None }
    }
}

impl Callers {
    fn add_clone(&mut self, process: u128) {
        if self.clones.insert(process) && self.clones.len() > CALLERS_MAX {
            let other = self.clones.iter().copied().find(|other| *other != process);
            self.clones.retain(|it| Some(*it) != other);
        }
    }
}

/// Nodes and clones that are remembered.
const CALLERS_MAX: usize = 256;
/// Time for which an address is avoided at which another node has answered. It outlasts a NAT entry of Linux.
const MISLED_TIME: Duration = Duration::from_secs(240);
