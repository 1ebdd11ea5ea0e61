//! One node of a cluster that may follow a source: its state for operators, and the revision that its reads must reach.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kv_client_protocol::api::{
    FollowPhase, FollowStatus, Following, KvError, KvStandbyClient, SourceConfig, SourceKind,
};
use kv_server_machine::standby::{Fence, OldSite, Relations, StandbyState};
use kv_server_machine::{KvMachine, rows_of, standby};
use kv_server_node::replica::memory_budget::MemoryBudget;
use kv_server_node::replica::refusal;
use kv_server_node::service::hook;
use kv_server_node::types::Error;
use parking_lot::{Mutex, MutexGuard};
use raft_node::Node;
use raft_node::disk::Files;
use raft_node::machine::VersionsRead;
use raft_node::outcome::{Consistency, Read};
use raft_node::resolver::KnownAddresses;
use rpc_core::peer::Peer;
use rpc_core::runtime::{Instant, Runtime};

use super::fence_monitor::FenceMonitor;
use super::gauge::Gauge;
use super::link::{Links, Outside};
use super::members::{MemberQuestion, Members};
use super::permit::FencePermit;
use super::vault::Vault;
use crate::plant;
use crate::standby::source::{Head, Pair, Presence, Source, SourceError};

/// Part of a node that follows. It does nothing while the cluster has no source.
pub(crate) struct Replicator {
    pub(super) runtime: Runtime,
    pub(super) node: Node<KvMachine>,
    pub(super) links: Links,
    pub(super) memory: Arc<MemoryBudget>,
    pub(super) permit: FencePermit,
    pub(super) fence_monitor: FenceMonitor,
    pub(super) vault: Vault,
    pub(super) members: Members,
    /// Id of the source that it measures.
    gauge: Mutex<(u128, Gauge)>,
    /// Number of questions for the source's revision that have begun.
    begun_rounds: AtomicU64,
    /// Number and answer of the last one. It is locked during a question.
    last_round: tokio::sync::Mutex<Option<(u64, Result<Head, SourceError>)>>,
    /// The task of `runner` exists.
    pub(super) is_running: AtomicBool,
}

impl Replicator {
    pub(crate) fn new(
        runtime: Runtime,
        node: Node<KvMachine>,
        peer: Peer,
        addresses: Arc<dyn KnownAddresses>,
        memory: Arc<MemoryBudget>,
        files: Arc<dyn Files>,
        outside: Option<Arc<dyn Outside>>,
    ) -> Self {
        Self {
            members: Members { node: node.clone(), peer: peer.clone(), addresses: Arc::clone(&addresses) },
            vault: Vault::open(files),
            fence_monitor: FenceMonitor::default(),
            links: Links::new(runtime.clone(), peer, addresses, outside),
            runtime,
            node,
            memory,
            permit: FencePermit::default(),
            gauge: Mutex::default(),
            begun_rounds: AtomicU64::new(0),
            last_round: tokio::sync::Mutex::default(),
            is_running: AtomicBool::new(false),
        }
    }

    /// Returns the source of a forced switch, if this cluster has yet to fence it.
    pub(super) fn old_site(&self) -> Option<OldSite> {
        let own = self.node.cluster();
        self.relations()
            .old_site
            .filter(|site| Some(site.successor) == own && !plant::OLD_SITE_UNFENCED.is_planted())
    }

    /// Answers another member.
    pub(crate) fn answer(&self, question: MemberQuestion) -> Option<Bytes> {
        match question {
            MemberQuestion::Key(id) => self.vault.hand_out(id),
            MemberQuestion::HasWatched(revision) => {
                self.fence_monitor.has_watched(revision, self.runtime.now()).then(Bytes::new)
            }
        }
    }

    /// Stores the key of the source's secrets, unless this node has it.
    pub(super) async fn obtain_key(&self) {
        let state =
            self.node.look(|rows, _| io::Result::Ok((standby::secrets(rows)?, Relations::read(rows)?)));
        if let Ok((Some(sealed), relations)) = state
            && let Err(error) = self.vault.obtain(&sealed, relations.order_count, &self.members).await
        {
            tracing::debug!(%error, "the key of the source's secrets cannot be stored");
        }
    }

    /// Removes the key of secrets that the state no longer has.
    pub(super) fn discard_key(&self) {
        let state =
            self.node.look(|rows, _| io::Result::Ok((standby::secrets(rows)?, Relations::read(rows)?)));
        if let Ok((None, relations)) = state {
            self.vault.discard(relations.order_count);
        }
    }

    /// Tells the permit the phase, unless this node may have an outdated one.
    pub(super) fn observe_phase(&self) {
        if self.node.hears_leader()
            && let Some(standby) = self.standby()
        {
            self.permit.observe(&standby.phase, self.runtime.now());
        }
    }

    /// Returns the state as this node has applied it.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn status(&self) -> io::Result<FollowStatus> {
        let (revision, relations, config) = self.node.look(|rows, _| {
            io::Result::Ok((rows.span().newest, Relations::read(rows)?, standby::source(rows)?))
        })?;
        let Relations { order_count, standby, switched, fenced_for, staging, has_unchecked_access, .. } =
            relations;
        let following = standby.zip(config).map(|(standby, config)| {
            self.measured(standby.source, |gauge| {
                let lag = gauge.lag(revision, self.runtime.now()).filter(|_| standby.has_copy);
                let errors = [&gauge.work_error, &gauge.contact_error, &gauge.upkeep_error];
                Following {
                    kind: config.kind,
                    cluster: standby.source,
                    endpoints: config.endpoints,
                    is_fencing: standby.fence == Fence::MaybeRaised,
                    has_copy: standby.has_copy,
                    copied_keys: standby.needs_copy.then(|| staging.copy.map_or(0, |copy| copy.passed.count)),
                    source_revision: gauge.source_revision.max(if standby.has_copy { revision } else { 0 }),
                    lag_ms: lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
                    error: errors.into_iter().find_map(Clone::clone),
                    phase: standby.phase,
                }
            })
        });
        Ok(FollowStatus { revision, order_count, following, fenced_for, switched, has_unchecked_access })
    }

    /// As [`Replicator::status`], as the leader knows it if `asks_leader` and it answers.
    pub(crate) async fn recent_status(&self, asks_leader: bool) -> Result<FollowStatus, KvError> {
        let own = self.status().map_err(|error| KvError::Disk { reason: error.to_string() })?;
        let Some(leader) = self.node.leader_address().filter(|_| asks_leader && own.following.is_some())
        else {
            return Ok(own);
        };
        let leader = KvStandbyClient::new(self.members.peer.remote(leader));
        Ok(leader.follow_status(false).timeout(LEADER_TIMEOUT).once().await.unwrap_or(own))
    }

    /// Waits until this node has the revision that the source has now.
    pub(super) async fn confirm(&self, deadline: Instant) -> Result<(), Error> {
        let refused = |why: &dyn std::fmt::Display| {
            let rest = format!("and cannot confirm its revision, so only stale reads work: {why}");
            self.node.look(|rows, _| refusal::following(rows, &rest))
        };
        if self.standby().is_some_and(|standby| matches!(standby.phase, FollowPhase::Halted(_))) {
            return Err(refused(&"it has halted"));
        }
        let deadline = deadline.min(self.runtime.now() + CONFIRM_TIME_MAX);
        let own_revision = self.revision();
        let head = match self.runtime.timeout_at(deadline, self.source_head()).await {
            Ok(Ok(head)) if head.revision < own_revision => return Err(refused(&"it has fallen")),
            Ok(Ok(head)) => head,
            Ok(Err(error)) => return Err(refused(&error)),
            Err(_) => return Err(refused(&"no answer in time")),
        };
        let reached = async {
            // A copy that is to be replaced may have the source's revision, and other keys.
            while self.standby().is_some_and(|standby| standby.needs_copy) {
                self.runtime.sleep(REVISION_PAUSE).await;
            }
            self.wait_for_revision(head.revision).await;
        };
        self.runtime.timeout_at(deadline, reached).await.map_err(|_| refused(&"this cluster is behind"))
    }

    /// Completes once this node has applied a revision.
    pub(super) async fn wait_for_revision(&self, revision: u64) {
        loop {
            // The watch starts before the check, so that no change is missed in between.
            let watch = self.node.watch(rows_of(b"", None), self.revision());
            if self.revision() >= revision {
                return;
            }
            let pause = self.runtime.sleep(REVISION_PAUSE);
            match watch {
                Some(watch) => drop(watch.wait(pause).await),
                None => pause.await,
            }
        }
    }

    /// Returns a state that the source had after this call began. Callers share the questions.
    pub(super) async fn source_head(&self) -> Result<Head, SourceError> {
        let begun_before = self.begun_rounds.load(Ordering::Relaxed);
        let mut last = self.last_round.lock().await;
        if let Some((number, answer)) = &*last
            && *number > begun_before
        {
            return answer.clone();
        }
        let number = self.begun_rounds.fetch_add(1, Ordering::Relaxed) + 1;
        let (standby, source) = self.source()?;
        let asked = self.runtime.now();
        let own_revision = self.revision();
        let answer = source.head().await;
        self.measured(standby.source, |gauge| {
            gauge.contact_error = answer.as_ref().err().map(ToString::to_string);
            // A source with another history says nothing about the age of this one.
            if let Ok(head) = &answer
                && head.revision >= own_revision
                && !matches!(standby.phase, FollowPhase::Halted(_))
            {
                gauge.note(asked, head.revision);
            }
        });
        *last = Some((number, answer.clone()));
        answer
    }

    /// Returns the state of the standby, and the client for its source.
    pub(super) fn source(&self) -> Result<(StandbyState, Arc<dyn Source>), SourceError> {
        let (standby, config) = self.standby().zip(self.config()?).ok_or_else(no_source)?;
        let source = self.link(&config, Some(standby.source))?;
        Ok((standby, source))
    }

    /// Returns the addresses and the secrets of the source, if there is one.
    pub(super) fn config(&self) -> Result<Option<SourceConfig>, SourceError> {
        let rows =
            self.node.look(|rows, _| io::Result::Ok((standby::source(rows)?, standby::secrets(rows)?)));
        let Ok((Some(config), sealed)) = rows else { return Ok(None) };
        let Some(sealed) = sealed else { return Ok(Some(config)) };
        let lacking = "this node lacks the key to the source's credentials. If no other member has it, as after a restore, \
                       type `follow start` again";
        self.vault
            .unseal(config, &sealed)
            .map(Some)
            .ok_or_else(|| SourceError::Unavailable(lacking.to_owned()))
    }

    /// Returns the state of the source at each of its endpoints, and at each address that it has named.
    pub(super) async fn presence(&self) -> Result<Vec<(String, Presence)>, SourceError> {
        // A forced switch must also work when the secrets are lost.
        let config =
            self.config().unwrap_or_else(|_| self.node.look(|rows, _| standby::source(rows)).ok().flatten());
        let (standby, config) = self.standby().zip(config).ok_or_else(no_source)?;
        let source = self.link(&config, Some(standby.source))?;
        let mut addresses = [config.endpoints, standby.members].concat();
        addresses.sort();
        addresses.dedup();
        let found = join_all(addresses.iter().map(|address| source.presence(address))).await;
        Ok(addresses.into_iter().zip(found).collect())
    }

    /// Returns a client that takes answers only from the cluster `source`, if that is given.
    pub(super) fn link(
        &self,
        config: &SourceConfig,
        source: Option<u128>,
    ) -> Result<Arc<dyn Source>, SourceError> {
        let no_cluster = || SourceError::Unavailable("this node has no cluster yet".to_owned());
        let standby = self.node.cluster().ok_or_else(no_cluster)?;
        self.links.to(config, Pair { standby, source }).map_err(SourceError::Refused)
    }

    /// Returns the relations that this node has applied.
    pub(crate) fn relations(&self) -> Relations {
        hook::relations(&self.node)
    }

    /// Returns the kind of the source, if there is one.
    pub(super) fn source_kind(&self) -> Option<SourceKind> {
        self.node.look(|rows, _| standby::source(rows)).ok().flatten().map(|config| config.kind)
    }

    pub(super) fn standby(&self) -> Option<StandbyState> {
        self.relations().standby
    }

    pub(super) fn revision(&self) -> u64 {
        self.node.look(|rows, _| rows.span().newest)
    }

    /// Calls `look` with the measurements of a source. Those of an earlier source are dropped.
    pub(super) fn measured<T>(&self, source: u128, look: impl FnOnce(&mut Gauge) -> T) -> T {
        let mut gauge = self.lock_gauge();
        if gauge.0 != source {
            *gauge = (source, Gauge::default());
        }
        look(&mut gauge.1)
    }

    /// Sets the reason why the leader's work has stopped.
    pub(super) fn set_work_error(&self, error: Option<String>) {
        let source = self.relations().predecessor();
        self.measured(source.unwrap_or_default(), |gauge| gauge.work_error = error);
    }

    /// Forgets the source, because the cluster has ceased to follow it.
    pub(super) fn forget_source(&self) {
        *self.lock_gauge() = (0, Gauge::default());
        self.fence_monitor.end();
        self.links.close();
    }

    /// Reads the state of this node's own cluster. `read` may be called several times ([`Node::load_versions`]).
    pub(super) async fn read_node<T: Send>(
        &self,
        consistency: Consistency,
        deadline: Instant,
        read: impl FnMut(&dyn VersionsRead) -> io::Result<T> + Send,
    ) -> Result<Read<T>, KvError> {
        let read = self.node.load_versions(consistency, deadline, read).await;
        read.map_err(|error| refusal::of_read(error, &self.node))
    }

    pub(super) fn lock_gauge(&self) -> MutexGuard<'_, (u128, Gauge)> {
        self.gauge.lock()
    }
}

fn no_source() -> SourceError {
    SourceError::Refused("this cluster has no source".to_owned())
}

/// Time for which a request for the state waits for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(400);
/// Time for which a linearizable read waits for the source and its changes.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(3);
/// Longest time between two looks at the revision. Skipped revisions are no change that would end the wait.
const REVISION_PAUSE: Duration = Duration::from_millis(100);
