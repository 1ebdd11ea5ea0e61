//! Re-adds a node that lost its data, without an operator: with `replace_lost` or `--rebuild`, and after it has set a
//! diverged directory aside. A node with a size asks the leader instead (`size::applicant`).
//!
//! A vote or an acknowledged entry may be lost with the data, so the node never returns under its old id.

use std::time::Duration;

use kv_client_protocol::api::{ChangeError, MemberChange, RosterMember};
use raft_node::startup::Decision;
use raft_node::status::Phase;
use rpc_core::rpc::CallError;

use super::notice;
use super::setup::StartupConfig;
use crate::server::Server;

/// Asks the cluster to admit this node again, until it is a member.
pub(super) async fn take_place(startup: &StartupConfig, server: &Server) {
    if startup.server.size.is_some() {
        return;
    }
    let mut rejoiner =
        Rejoiner { startup, server, members: startup.server.others(), has_moved: false, told: Vec::new() };
    let mut failures = 0;
    loop {
        match rejoiner.step().await {
            Ok(Progress::Done) => return,
            Ok(Progress::Pending) => startup.runtime.sleep(LOOK_INTERVAL).await,
            Err(reason) => {
                failures += 1;
                // The leader may consider the old member alive for a moment.
                if failures > 1 {
                    rejoiner.tell_once(format!("not rebuilt yet: {reason}"));
                }
                startup.runtime.sleep(RETRY_PAUSE).await;
            }
        }
    }
}

enum Progress {
    Done,
    /// There is nothing to ask for at the moment.
    Pending,
}

struct Rejoiner<'a> {
    startup: &'a StartupConfig,
    server: &'a Server,
    /// Addresses at which the search for the leader begins.
    members: Vec<String>,
    /// The next replacement names this node's address, because the cluster did not reach it at the old one.
    has_moved: bool,
    told: Vec<String>,
}

impl Rejoiner<'_> {
    async fn step(&mut self) -> Result<Progress, String> {
        let join = match self.server.node().decision() {
            Decision::Join(join) => join,
            Decision::Resume => return self.complete().await,
            _ => return Ok(Progress::Pending),
        };
        match join.lost {
            Some(old) if join.is_rejoin || self.startup.replaces_lost() => {
                if let Some(objection) = self.objection().await {
                    self.tell_once(format!(
                        "{}. It does not take its old place: {objection}",
                        notice::lost(old)
                    ));
                    return Ok(Progress::Pending);
                }
                self.tell_once(format!(
                    "{}. It takes its old place, with a new node id, once the other members are a quorum",
                    notice::lost(old)
                ));
            }
            None if join.home.is_newcomer => {}
            _ => return Ok(Progress::Pending),
        }
        self.members = join.home.addresses;
        self.ask(join.home.cluster, join.lost).await
    }

    /// Returns why the node needs an operator after all. `--rebuild` is the order of one.
    async fn objection(&self) -> Option<String> {
        self.server.backups().filter(|_| !self.startup.rebuild)?.objection_to_replacing().await
    }

    /// Completes an attempt that ended after the cluster had given this node its id, but before it gave it a vote.
    async fn complete(&mut self) -> Result<Progress, String> {
        let Self { startup, server, .. } = *self;
        let own = server.node().status();
        let (Phase::Running, Some(cluster)) = (&own.phase, own.cluster) else { return Ok(Progress::Pending) };
        let config = &startup.server.node;
        let home = server.node().rejoining();
        // A node with its first id has never begun to replace a member: it was added or removed on purpose.
        let may_have_begun = startup.rebuild || home.is_some() || startup.replace_lost && own.id != config.id;
        if !may_have_begun || own.members.iter().any(|member| member.voter && member.id == own.id) {
            return Ok(Progress::Done);
        }

        let may_add = startup.rebuild || home.as_ref().is_some_and(|home| home.is_newcomer);
        if let Some(home) = home {
            self.members = home.addresses;
        }
        let contact = startup.contact(&self.members)?;
        let (socket, leader) = contact.leader(cluster, &self.members).await.ok_or(NO_LEADER)?;
        let roster = startup
            .contact(&[socket.to_string()])?
            .client
            .roster()
            .await
            .map_err(|error| error.to_string())?;
        let is_own = |member: &RosterMember| {
            member.node.map_or_else(|| member.address == config.address(), |it| it == own.id)
        };
        // The leader gives the node of a registered member its vote, if it is to have one. But the roster also lists the
        // learner that an interrupted addition leaves, which nobody promotes. So a node that adds itself asks again.
        let is_settled = |member: &RosterMember| is_own(member) && (member.learner || !may_add);
        let mut voters = leader.members.iter().filter(|member| member.voter);
        if roster.members.iter().any(is_settled) || voters.clone().any(|it| it.id == own.id) {
            return Ok(Progress::Done);
        }

        let registered = roster.members.iter().find(|member| member.successor == Some(own.id));
        let old = voters.find(|it| it.address == config.address());
        match registered.and_then(|member| member.node).or_else(|| old.map(|member| member.id)) {
            None if !may_add => Ok(Progress::Done),
            old => self.ask(cluster, old).await,
        }
    }

    /// Asks the leader to replace the node `old` with this one, or else to add this one.
    async fn ask(&mut self, cluster: u128, old: Option<u64>) -> Result<Progress, String> {
        let address = self.startup.server.node.address().to_owned();
        let change = match old {
            Some(old) => MemberChange::Replace { old, address: self.has_moved.then_some(address) },
            None => MemberChange::Add { address },
        };
        let contact = self.startup.contact(&self.members)?;
        let (leader, _) = contact.leader(cluster, &self.members).await.ok_or(NO_LEADER)?;
        let client = self.startup.contact(&[leader.to_string()])?;
        let changed = client.client.with_timeout(CHANGE_TIMEOUT).member_change(change).await;
        if matches!(changed, Err(CallError::Method(_))) && !self.startup.server.startup.is_address_guessed {
            self.has_moved = !self.has_moved;
        }

        let is_taken_in = self.server.node().status().phase == Phase::Running;
        if is_taken_in && matches!(changed, Err(CallError::Method(ChangeError::Unfinished { .. }))) {
            return Err(GETTING_DATA.to_owned());
        }
        let id = match changed {
            Ok(changed) => changed.id,
            // An operator has registered this node as a learner.
            Err(CallError::Method(ChangeError::AlreadyMember { id }))
                if is_taken_in && id == self.server.node().status().id =>
            {
                id
            }
            Err(error) => return Err(error.to_string()),
        };
        let roster = self.server.node().roster();
        let member = roster.of_node(id);
        let role = if member.is_some_and(|member| member.learner) { "is a learner" } else { "votes" };
        self.tell_once(match old {
            Some(_) => format!("this member is rebuilt: it {role} as node {id}"),
            None => format!("this node has joined cluster {cluster:032x}: it {role} as node {id}"),
        });
        Ok(Progress::Done)
    }

    fn tell_once(&mut self, sentence: String) {
        if self.told.contains(&sentence) {
            return;
        }
        self.startup.surroundings.tell(&sentence);
        self.told.insert(0, sentence);
        self.told.truncate(TOLD_MAX);
    }
}

const NO_LEADER: &str = "the other members have no leader";
const GETTING_DATA: &str =
    "this node is still getting the cluster's data; `kv-client status` shows how far it is";
/// Time limit of one request. A longer transfer of the state continues with the next.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Number of recent sentences that are not repeated.
const TOLD_MAX: usize = 8;
