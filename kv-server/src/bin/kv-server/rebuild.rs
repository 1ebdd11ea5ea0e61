//! Rebuilds a node whose data is damaged or lost from the other members: `kv-server run` with `--rebuild` or
//! `--replace-lost`.
//!
//! A vote or an acknowledged entry may be lost with the data, so the node must not return under its old id.
//! It starts empty, and the cluster gives it the place of the old member under a new id. Damaged data is
//! kept, and moved aside only if the other members serve without this node.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_client::api::{ChangeError, Member, MemberChange, RosterMember};
use kv_client::shell::quote;
use kv_client::{Client, Endpoint, SystemNames};
use kv_server::server::{Refused, Server};
use raft_node::status::Phase;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use crate::aside;
use crate::exit::Exit;
use crate::output::tell;

/// Requests to the other members on behalf of this node.
#[derive(Clone)]
pub(crate) struct Rebuilder {
    runtime: Runtime,
    client: Client,
    id: u64,
    own: String,
    others: Vec<String>,
    /// `kv-client` command line without a subcommand, for the commands shown to the user.
    command: String,
    /// Set with `--rebuild`, but not with `--replace-lost`, which may always be on.
    is_asked_for: bool,
}

impl Rebuilder {
    /// Creates a rebuilder. `id` and `own` are the id and the address of this node in its configuration,
    /// `others` the addresses of the other members, and `command` is a `kv-client` command line without a
    /// subcommand. `is_asked_for` is set with `--rebuild`.
    pub(crate) fn new(
        runtime: &Runtime,
        security: Security,
        (id, own): (u64, String),
        others: &[String],
        command: String,
        is_asked_for: bool,
    ) -> Result<Self, Exit> {
        let failed = |what: &dyn Display| Exit::Fatal(format!("cannot ask the other members: {what}"));
        let endpoints: Result<Vec<Endpoint>, _> = others.iter().map(|other| other.parse()).collect();
        let endpoints = endpoints.map_err(|error| failed(&error))?;
        let socket = UdpSocket::any().map_err(|error| failed(&error))?;
        let peer = Peer::builder(runtime.clone()).security(security).start(socket);
        let client = Client::builder(runtime.clone(), peer.map_err(|error| failed(&error))?)
            .endpoints(endpoints)
            .resolver(Arc::new(SystemNames))
            .timeout(PATIENCE)
            .build();
        let (runtime, others) = (runtime.clone(), others.to_vec());
        Ok(Self { runtime, client, id, own, others, command, is_asked_for })
    }

    /// Moves damaged data aside if the other members are a quorum without this node; fails otherwise.
    pub(crate) async fn set_aside(&self, folder: &Path, damage: &str) -> Result<(), Exit> {
        tell(damage);
        // A linearizable read succeeds only with a quorum.
        if let Err(refusal) = self.client.with_timeout(CHECK).get("rebuild").await {
            return Err(Exit::Fatal(format!(
                "not rebuilt: the other members do not serve without this node ({refusal}). Its data may be needed, and is \
                 left as it is in {} (see kv-server recover)",
                folder.display()
            )));
        }
        let aside =
            aside::set_aside(folder).map_err(|error| Exit::Folder { folder: folder.to_owned(), error })?;
        tell(&format!("the damaged data is now in {}; delete it when you do not need it", aside.display()));
        Ok(())
    }

    /// Replaces the old member with `server`, which gets its vote.
    pub(crate) async fn rebuild(&self, server: &Server) {
        let old = tokio::select! {
            biased;
            Refused { id } = server.refused() => {
                tell(&format!(
                    "this node's data is lost: its folder is empty, and the cluster knows node {id}. It takes its \
                     old place under a new id once the other members are a quorum"
                ));
                id
            }
            old = self.half_replaced(server) => match old {
                Some(old) => old,
                None => return,
            },
        };
        self.replace(old, server).await;
    }

    /// Returns the member whose replacement by this node is incomplete: an earlier attempt ended after the
    /// cluster had given this node its id, but before it gave it a vote. Returns `None` if there is nothing
    /// to complete.
    async fn half_replaced(&self, server: &Server) -> Option<u64> {
        loop {
            let status = server.node().status();
            if matches!(status.phase, Phase::Running) {
                let votes = status.members.iter().any(|member| member.voter && member.id == status.id);
                // A node with its first id has never begun to replace a member: it was added or removed on
                // purpose.
                if votes || !self.is_asked_for && status.id == self.id {
                    return None;
                }
                if self.is_own_member(status.id).await {
                    return None;
                }
                if let Some(members) = self.members().await {
                    let mut voters = members.iter().filter(|member| member.voter);
                    if voters.clone().any(|member| member.id == status.id) {
                        return None;
                    }
                    let old = voters.find(|member| member.address == self.own || member.id == self.id);
                    return old.map(|member| member.id).or_else(|| self.is_asked_for.then_some(self.id));
                }
            }
            self.runtime.sleep(PAUSE).await;
        }
    }

    /// Returns whether the node `id` was added as a member of its own: as a learner, or before it started. The leader
    /// gives such a node its vote, if it is to have one.
    async fn is_own_member(&self, id: u64) -> bool {
        let Ok(roster) = self.client.with_timeout(CHECK).roster().await else { return false };
        let is_own =
            |member: &RosterMember| member.node.map_or(member.address == self.own, |node| node == id);
        roster.is_replicated && roster.members.iter().any(is_own)
    }

    /// Returns the members, as reported by the first node that knows a leader.
    async fn members(&self) -> Option<Vec<Member>> {
        for other in &self.others {
            let addresses = self.client.addresses(other).await.unwrap_or_default();
            let Some(address) = addresses.first() else { continue };
            if let Ok(status) = self.client.node(*address).status().timeout(CHECK).await
                && status.ready
            {
                return Some(status.members);
            }
        }
        None
    }

    /// Asks the cluster to replace the member `old` with `server`, until it succeeds or `old` has been
    /// removed.
    async fn replace(&self, old: u64, server: &Server) {
        let mut change = MemberChange::Replace { old, address: None };
        let (mut attempts, mut logged) = (0, String::new());
        loop {
            match self.client.member_change(change.clone()).await {
                Ok(changed) => {
                    let is_learner = server.node().roster().of_node(changed.id).is_some_and(|it| it.learner);
                    let role = if is_learner { "is a learner" } else { "votes" };
                    tell(&format!("node {old} is rebuilt: it {role} as node {}", changed.id));
                    return;
                }
                Err(CallError::Method(ChangeError::UnknownMember { .. })) => {
                    if !self.is_asked_for || !matches!(server.node().status().phase, Phase::Running) {
                        tell(&format!(
                            "not rebuilt: node {old} was removed from the cluster. To make this node a member, leave \
                             it running and type:\n  {} member add {}",
                            self.command,
                            quote(&self.own)
                        ));
                        return;
                    }
                    // An earlier attempt, whose answer was lost, got as far as giving this node its id.
                    change = MemberChange::Add { address: self.own.clone() };
                    continue;
                }
                Err(error) => {
                    // If this node has moved, the cluster can reach it only at its new address.
                    if let (CallError::Method(_), MemberChange::Replace { address, .. }) =
                        (&error, &mut change)
                    {
                        *address = address.is_none().then(|| self.own.clone());
                    }
                    let reason = error.to_string();
                    attempts += 1;
                    // The leader may consider the old member alive for a moment.
                    if reason != logged && attempts > 1 {
                        tell(&format!("not rebuilt yet: {reason}"));
                        logged = reason;
                    }
                }
            }
            self.runtime.sleep(PAUSE).await;
        }
    }
}

/// Time limit of a call. A replacement sends the whole log.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time limit for the check that the other members are a quorum.
const CHECK: Duration = Duration::from_secs(10);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_secs(2);
