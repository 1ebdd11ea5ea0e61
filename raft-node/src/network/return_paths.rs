//! Connections that other nodes have opened to this one. A node has only one port, so it cannot escape a stale NAT entry by
//! sending from another. It calls a silent member over the member's own connection instead.
//!
//! Two processes with copies of one folder must never take turns as one member. So the connection of a process is not used
//! once another one was seen running beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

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
}

#[derive(Debug)]
struct Caller {
    connection: ConnId,
    process: u128,
    /// Process that has called before this one. It has ended, unless this one is a clone.
    earlier: Option<u128>,
    from: SocketAddr,
    since: Instant,
    /// Address that a node without a cluster gives as its own.
    newcomer_at: Option<String>,
}

impl ReturnPaths {
    /// Records that the node of `incarnation` has made the call of `ctx`. `newcomer_at` is its address if it waits to become a member.
    pub(crate) fn note(&self, incarnation: u128, ctx: &Ctx, newcomer_at: Option<&str>) {
        let Some(connection) = ctx.caller.connection() else { return };
        let all = &mut *self.0.lock();
        let is_known = |it: &Caller| it.connection == connection && it.newcomer_at.as_deref() == newcomer_at;
        let known = all.by_incarnation.get(&incarnation);
        if known.is_some_and(is_known) || all.clones.contains(&ctx.client_id) {
            return;
        }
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
            newcomer_at: newcomer_at.map(str::to_owned),
        };
        callers.insert(incarnation, caller);
    }

    /// Records that another process than `process` answers at the address of its member.
    pub(crate) fn note_clone(&self, process: u128) {
        self.0.lock().add_clone(process);
    }

    /// Returns the incarnation of the latest node that waits to become a member at `address`.
    pub(super) fn newcomer_at(&self, address: &str) -> Option<u128> {
        let callers = &self.0.lock().by_incarnation;
        let there = callers.iter().filter(|(_, caller)| caller.newcomer_at.as_deref() == Some(address));
        there.max_by_key(|(_, caller)| caller.since).map(|(incarnation, _)| *incarnation)
    }

    /// Returns the latest connection of the node of `incarnation`.
    pub(super) fn connection_of(&self, incarnation: u128) -> Option<ConnId> {
        self.0.lock().by_incarnation.get(&incarnation).map(|caller| caller.connection)
    }

    /// Returns the remote for the node of `incarnation`, whose address is `socket`.
    pub(super) fn remote(&self, peer: &Peer, incarnation: u128, socket: SocketAddr) -> Remote {
        match self.0.lock().other_path(peer, incarnation, socket) {
            Some(connection) => peer.remote_or_back(socket, connection),
            None => peer.remote(socket),
        }
    }
}

impl Callers {
    fn other_path(&mut self, peer: &Peer, incarnation: u128, socket: SocketAddr) -> Option<ConnId> {
        // Without NAT, both connections take the same path.
        let caller = self.by_incarnation.get(&incarnation).filter(|caller| caller.from != socket)?;
        let Caller { connection, process, since, .. } = *caller;
        if peer.process_at(socket).is_some_and(|(there, heard)| there != process && heard > since) {
            self.add_clone(process);
        }
        (!self.clones.contains(&process)).then_some(connection)
    }

    fn add_clone(&mut self, process: u128) {
        if self.clones.insert(process) && self.clones.len() > CALLERS_MAX {
            let other = self.clones.iter().copied().find(|other| *other != process);
            self.clones.retain(|it| Some(*it) != other);
        }
    }
}

/// Nodes and clones that are remembered.
const CALLERS_MAX: usize = 256;
