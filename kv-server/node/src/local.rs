//! The node for callers in its own process: the HTTP server calls these methods.
//!
//! A request runs on one of the node's workers (`handle`). There it passes the same admission as a request over UDP,
//! and is repeated while the node cannot serve it (`repeat`). A write gets a sequence number in one of the node's sessions (`writer`).
//! What the node knows without waiting is read at once.
//!
//! This module knows neither HTTP nor the encodings of its APIs.

mod handle;
mod loading;
mod members;
mod repeat;
mod txn;
mod users;
mod watch;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::Either;
use kv_client_protocol::api::{
    AuthAnswer, AuthChange, AuthChanged, AuthQuestion, AuthToken, Caller, Changed, CommitReply, Credentials,
    Health, HistoryReply, KvError, LeaseKeysReply, LeaseKeysRequest, LeasesReply, LeasesRequest, Login,
    MemberChange, ReadReply, ReadRequest, Resolved, Roster, RosterChange, RosterError, SpaceReply,
    SpaceRequest, Status, VersionsRequest, WriteOp, WriteReply,
};
use kv_client_requests::Token;
use kv_client_requests::load::ClusterLoad;
use kv_server_machine::alarms::Raised;
use kv_server_machine::native_txn::Commit;
use kv_server_machine::txn::Txn;
use rpc_core::runtime::BoxFuture;

pub use self::handle::{Call, LocalNode};
use self::handle::{Started, Thread, starting};
pub use self::members::ANSWER_TIME_MAX;
pub use self::watch::Subscription;
use crate::audit::Fault;
use crate::replica::readiness;
use crate::service::cluster::admin;
use crate::service::keys::commit::NativeTxn;
use crate::service::keys::compaction::Compact;
use crate::service::users::auth::ChangeAuth;
use crate::service::{Running, Service};
use crate::types::history::{Compaction, KeysHash};
use crate::types::txn::{Listing, Performed, Rest, TxnError};
use crate::types::{Answer, Credential, Error, Grant, MemberError, RequestContext, Soon, View, Written, now};

impl LocalNode {
    /// Returns what the header of each answer says about the node.
    pub fn view(&self) -> Soon<View> {
        match self.started().map(view) {
            Some(Ok(view)) => now(Ok(view)),
            _ => Either::Right(Box::pin(wait_for_view(self.clone()))),
        }
    }

    /// Returns the revision that the node has applied or answered a write with; 0 while it is starting.
    pub fn revision(&self) -> u64 {
        self.started().map_or(0, |started| started.running.node.stale_revision())
    }

    /// Returns the status of the node. It may lack the counters.
    pub fn status(&self) -> Answer<Status> {
        let node = self.clone();
        Box::pin(async move {
            let started = node.wait_for_start(&mut { STATUS_TIME_MAX }).await?;
            let service = started.service();
            Ok(admin::brief_status(&service.cluster, service.runtime(), &started.running))
        })
    }

    /// Returns the status of the node with its counters.
    pub fn counted_status(&self) -> Answer<Status> {
        self.ask_node(
            RequestContext { timeout: STATUS_TIME_MAX, ..RequestContext::internal() },
            |call| async move {
                let running = call.service().running().ok_or(KvError::Draining)?;
                Ok(call.service().full_status(running))
            },
        )
    }

    /// Returns whether the process and the disk of the node work. A node that is starting is healthy: to restart it
    /// would make the start longer.
    pub fn health(&self) -> Answer<Health> {
        let node = self.clone();
        Box::pin(async move {
            if node.started().is_none() {
                return Ok(Health { healthy: true, reason: None });
            }
            let health = node.ask_node(
                RequestContext { timeout: STATUS_TIME_MAX, ..RequestContext::internal() },
                |call| async move {
                    let running = call.service().running().ok_or(KvError::Draining)?;
                    Ok(admin::liveness(running))
                },
            );
            // The timer runs on this thread, because that of the node may hang.
            let health = node.0.runtime.timeout(STATUS_TIME_MAX, health).await;
            health.map_err(|_| {
                Error::Unreachable(format!("the node did not answer within {STATUS_TIME_MAX:?}"))
            })?
        })
    }

    /// Returns a sentence while the disk does not complete its syncs, or the audit file is blocked. [`Self::health`] passes
    /// then, because a restart would not help.
    pub fn disk_stall(&self) -> Option<String> {
        match self.service()?.admission.audit_fault() {
            Some(fault @ Fault::Blocked(_)) => Some(fault.to_string()),
            _ => readiness::stall(&self.started()?.running.node),
        }
    }

    /// Checks that the node has had the cluster's data, and has not failed since. Reads check this themselves.
    ///
    /// # Errors
    /// Fails with a refusal that clients repeat.
    pub fn check_data(&self) -> Result<(), Error> {
        Ok(readiness::check_data(&self.started().ok_or_else(starting)?.running.node)?)
    }

    /// Returns the ids of the members for whose lack of space this node's writes are refused.
    pub fn alarms(&self) -> Answer<Vec<u64>> {
        self.ask_node(RequestContext::internal(), |call| async move {
            let service = call.service();
            let Some(running) = service.running() else { return Ok(Vec::new()) };
            Ok(running.members_without_space(service.runtime(), &service.memory).await)
        })
    }

    /// Returns the alarms that last until they are disarmed, as far as the node knows.
    pub fn raised_alarms(&self) -> Vec<Raised> {
        self.service().and_then(Service::running).map(Running::raised_alarms).unwrap_or_default()
    }

    /// Raises or disarms such an alarm, and returns whether that was a change. A repetition does no harm.
    pub fn change_alarm(&self, context: RequestContext, alarm: Raised, is_raised: bool) -> Answer<bool> {
        self.ask(context, move |call| async move {
            call.repeat(|| call.service().change_alarm(call.origin(), alarm, is_raised)).await
        })
    }

    /// Returns a sentence for each member that runs, but that the node cannot reach.
    pub fn unreachable(&self) -> Vec<String> {
        self.service().map(|service| service.cluster.silences.sentences()).unwrap_or_default()
    }

    /// Returns whether the cluster has removed the node.
    pub fn is_removed(&self) -> bool {
        self.service().is_some_and(|service| service.cluster.removal.is_removed())
    }

    /// Completes when the cluster has removed the node.
    pub fn removed(&self) -> BoxFuture<()> {
        let node = self.clone();
        Box::pin(async move { node.start_awaited().await.service().cluster.removal.wait().await })
    }

    /// Returns the status of the member at `address` (`host:port`), and the URL of its HTTP server if it has one.
    pub fn member(&self, address: String) -> Answer<(Status, Option<String>)> {
        self.ask_node(RequestContext::internal(), |call| members::member(call, address))
    }

    /// Returns the last minute of all members. Only for operators.
    pub fn cluster_load(&self, context: RequestContext) -> Answer<ClusterLoad> {
        self.ask_node(context, members::load)
    }

    /// Changes the membership or the leader.
    pub fn change_members(
        &self,
        context: RequestContext,
        change: MemberChange,
    ) -> BoxFuture<Result<Changed, MemberError>> {
        let node = self.clone();
        Box::pin(async move {
            let changed = node.perform(Thread::Node, context, |call| members::change(call, change)).await;
            // The node has stopped while it had the request.
            changed
                .map_err(MemberError::Request)?
                .unwrap_or_else(|| Err(MemberError::Request(KvError::Unknown.into())))
        })
    }

    /// Returns the members. With a leader, that includes every change that was answered before.
    pub fn roster(&self) -> Answer<Roster> {
        self.ask_node(RequestContext::internal(), |call| async move {
            let service = call.service();
            Ok(service.wait_for_start().await.recent_roster(service.runtime(), call.deadline).await?)
        })
    }

    /// Waits until the node has applied all that a quorum has committed. Fails if it reaches none.
    pub fn catch_up(&self) -> Answer<()> {
        self.ask(
            RequestContext::internal(),
            |call| async move { Ok(call.service().logins().catch_up().await?) },
        )
    }

    /// Returns the id of the member to which a node belongs.
    pub fn member_id(&self, node: u64) -> u64 {
        self.started().map_or(node, |started| started.running.node.member_id(node))
    }

    /// Changes the roster. The inner error is the leader's reason against the change. After an outer one, the change may
    /// have been made unless the error is definite.
    pub fn change_roster(
        &self,
        context: RequestContext,
        change: RosterChange,
    ) -> Answer<Result<Changed, RosterError>> {
        let node = self.clone();
        Box::pin(async move {
            let changed =
                node.perform(Thread::Node, context, |call| members::change_roster(call, change)).await?;
            // The node has stopped while it had the request.
            changed.unwrap_or_else(|| Err(KvError::Unknown.into()))
        })
    }

    /// Checks that the client may make the requests of operators.
    pub fn check_operator(&self, context: RequestContext) -> Answer<()> {
        self.ask(context, |call| async move { call.service().check_operator(call.origin()).await })
    }

    /// Gives the space of deleted keys back to the file system of the node.
    pub fn defragment(&self, context: RequestContext) -> Answer<()> {
        let node = self.clone();
        Box::pin(async move {
            let done = node.perform(Thread::Node, context, |call| async move {
                call.service().defragment(call.origin()).await
            });
            done.await?.unwrap_or(Err(Error::Store(KvError::Draining)))
        })
    }

    /// Reads a page of keys.
    pub fn read(&self, context: RequestContext, request: ReadRequest) -> Answer<ReadReply> {
        Box::pin(loading::within_memory(self.clone(), context, request, |call, request| async move {
            call.repeat(|| call.service().read_for(call.origin(), request.clone())).await
        }))
    }

    /// Performs a transaction with etcd's semantics. One that only reads is served from the state of the node, and any
    /// other is committed exactly once.
    pub fn txn(&self, context: RequestContext, txn: Txn) -> BoxFuture<Result<Performed, TxnError>> {
        txn::perform(self, context, txn)
    }

    /// Reads the next page of a list in the answer of [`Self::txn`], once there is memory for it.
    pub fn read_rest(&self, context: RequestContext, rest: Rest) -> BoxFuture<Result<Listing, TxnError>> {
        Box::pin(txn::read_rest(self.clone(), context, rest))
    }

    /// Returns the versions of a key with their writers.
    pub fn history(&self, context: RequestContext, request: VersionsRequest) -> Answer<HistoryReply> {
        Box::pin(loading::within_memory(self.clone(), context, request, |call, request| async move {
            call.repeat(|| call.service().history_for(call.origin(), request.clone())).await
        }))
    }

    /// Returns the space that the keys below a prefix take.
    pub fn space(&self, context: RequestContext, request: SpaceRequest) -> Answer<SpaceReply> {
        self.ask(context, move |call| async move {
            call.repeat(|| call.service().space_for(call.origin(), request.clone())).await
        })
    }

    /// Compacts the revisions before `revision`, exactly once.
    pub fn compact(&self, context: RequestContext, revision: u64) -> Written<Compaction> {
        self.settle(context, move |call| async move {
            let service = call.service();
            let write = call.begin_write();
            let settled =
                write.settle(|| service.write_for(call.origin(), &write, Compact(revision))).await?;
            // Watches that begin at this node should see it too. The outcome stands even if this fails.
            let _ = service.runtime().timeout_at(call.deadline, service.logins().catch_up()).await;
            Ok(settled)
        })
    }

    /// Returns the hash of the node's keys at a revision, or at the one that it has applied; `None` if the revision does
    /// not exist yet. It takes as long as reading all keys.
    pub fn hash(&self, context: RequestContext, revision: Option<u64>) -> Answer<Option<KeysHash>> {
        self.ask(context, move |call| async move {
            call.repeat(|| call.service().hash_for(&call.context, revision)).await
        })
    }

    /// Returns the revision of the last compaction, as far as the node knows; 0 if there was none.
    pub fn compacted(&self) -> u64 {
        self.service().and_then(Service::running).map_or(0, Running::compacted)
    }

    /// Returns a subscription without watches. It creates one only while `token` is valid, if the client has one.
    pub fn subscribe(&self, context: RequestContext, token: Option<Arc<str>>) -> Answer<Subscription> {
        Box::pin(watch::subscribe(self.clone(), context, token))
    }

    /// Writes exactly once.
    pub fn write(&self, context: RequestContext, op: WriteOp) -> Written<WriteReply> {
        self.settle(context, |call| async move {
            let write = call.begin_write();
            Ok(write.settle(|| call.service().write_for(call.origin(), &write, op.clone())).await?.reply)
        })
    }

    /// Commits a transaction exactly once. Its results may have only the first keys of the ranges that it reads. A
    /// rejection by the state machine is a [`WriteError::Refused`](crate::types::WriteError::Refused).
    pub fn commit(&self, context: RequestContext, commit: Commit) -> Written<CommitReply> {
        Box::pin(self.increment(context, commit).map_ok(|(reply, _no_values)| reply))
    }

    /// As [`Self::commit`], with the new values of the increments.
    pub fn increment(&self, context: RequestContext, commit: Commit) -> Written<(CommitReply, Vec<i64>)> {
        self.settle(context, |call| async move {
            let write = call.begin_write();
            let attempt = || async {
                call.service().write_for(call.origin(), &write, NativeTxn::new(commit.clone())?).await
            };
            let mut settled = write.settle(attempt).await?;
            let values = settled.take_values();
            Ok((settled.into_result()?, values))
        })
    }

    /// Returns the name of a write of unknown outcome as its client gets it.
    pub fn write_name(&self, caller: &Caller, token: &Token) -> String {
        self.service().map_or_else(|| token.to_string(), |service| service.logins().write_name(caller, token))
    }

    /// Returns the token in the output of [`Self::write_name`]. Fails if the write belongs to another user.
    pub fn own_write(&self, context: RequestContext, name: String) -> Answer<Token> {
        self.ask(context, |call| users::own_write(call, name))
    }

    /// Settles a write of unknown outcome. The token must be one of [`Self::own_write`].
    pub fn resolve(&self, token: Token) -> Answer<Resolved> {
        self.ask(RequestContext::internal(), move |call| async move {
            call.writer().resolve(token, call.deadline).await
        })
    }

    /// Extends at most [`RENEWALS_MAX`](crate::types::RENEWALS_MAX) leases. Returns the time to live of each in milliseconds, or `None` if it has
    /// ended. Fails if the client may not extend one of them.
    pub fn renew(&self, context: RequestContext, leases: Vec<u64>) -> Answer<Vec<Option<u64>>> {
        self.ask(context, move |call| async move {
            call.repeat(|| call.service().renew_for(call.origin(), None, &leases)).await
        })
    }

    /// Grants a lease exactly once, as [`Self::commit`] does. Its time to live has no limit.
    pub fn grant(&self, context: RequestContext, grant: Grant) -> Written<CommitReply> {
        self.settle(context, move |call| async move {
            let write = call.begin_write();
            let settled = write
                .settle(|| call.service().write_for(call.origin(), &write, NativeTxn::from(grant)))
                .await?;
            Ok(settled.into_result()?)
        })
    }

    /// Returns a page of the keys of a lease that has more than [`Self::leases`] returns.
    pub fn lease_keys(&self, context: RequestContext, request: LeaseKeysRequest) -> Answer<LeaseKeysReply> {
        self.ask(context, |call| async move {
            call.repeat(|| call.service().lease_keys_for(call.origin(), request.clone())).await
        })
    }

    /// Returns a page of leases.
    pub fn leases(&self, context: RequestContext, request: LeasesRequest) -> Answer<LeasesReply> {
        self.ask(context, move |call| async move {
            call.repeat(|| call.service().leases_for(call.origin(), request)).await
        })
    }

    /// Returns whether requests need a user, as far as the node knows.
    pub fn requires_users(&self) -> bool {
        // A node without data cannot tell, and must not say that a client needs no login.
        self.check_data().is_err()
            || self.service().and_then(Service::running).is_some_and(Running::requires_users)
    }

    /// Returns whether the rights of a client are checked, as far as the node knows. Those of a user with a key always are.
    pub fn limits(&self, caller: &Caller) -> bool {
        self.check_data().is_err()
            || self.service().and_then(Service::running).is_some_and(|running| running.limits(caller))
    }

    /// Returns the client that shows a credential. Fails with [`Error::Auth`] if a user is needed and the credential
    /// names none, and with other errors if the node cannot tell now.
    pub fn identify(&self, credential: Credential<'_>) -> Soon<Login> {
        users::identify(self, credential)
    }

    /// Waits until the user of a login is removed, and returns the reason for the client. Until then, the token counts
    /// as used.
    pub fn user_removed(&self, login: Login, token: Option<Arc<str>>) -> BoxFuture<Error> {
        let node = self.clone();
        Box::pin(async move {
            match node.wait_for_start(&mut { STATUS_TIME_MAX }).await {
                Ok(started) => started.service().logins().user_removed(&login, token.as_deref()).await,
                Err(error) => error,
            }
        })
    }

    /// Returns a token for a user whose password is right.
    pub fn authenticate(&self, context: RequestContext, credentials: Credentials) -> Answer<AuthToken> {
        self.ask_node(context, |call| users::authenticate(call, credentials))
    }

    /// Returns users, roles, or whether authentication is on.
    pub fn auth(&self, context: RequestContext, question: AuthQuestion) -> Answer<AuthAnswer> {
        self.ask(context, |call| async move {
            call.repeat(|| call.service().auth_for(call.origin(), question.clone())).await
        })
    }

    /// Changes users or roles exactly once.
    pub fn change_auth(&self, context: RequestContext, change: AuthChange) -> Written<AuthChanged> {
        self.settle(context, |call| async move {
            let write = call.begin_write();
            let change = || ChangeAuth { users: &call.service().users, change: change.clone() };
            write.settle(|| call.service().write_for(call.origin(), &write, change())).await
        })
    }

    /// Adds a request that the HTTP server itself has refused to the audit log, if the node has one.
    pub fn audit_refused(&self, context: RequestContext, request: String, reason: String) -> BoxFuture<()> {
        let node = self.clone();
        Box::pin(async move {
            if let (Some(service), Some(address)) = (node.service(), context.address) {
                let user = context.login.caller.name().map(str::to_owned);
                service.admission.audit_refused(address, user, request, reason).await;
            }
        })
    }
}

fn view(started: &Started) -> Result<View, Error> {
    let cluster = started.running.cluster()?;
    // A node that has a cluster has an id.
    let (id, term) = started.running.node.id_and_led_term().unwrap_or_default();
    Ok(View { cluster, id: started.running.node.member_id(id), term })
}

/// Waits for a node that is starting, or that has not found its cluster yet. Clients of etcd send their first request as
/// soon as the HTTP server is open, and do not repeat a write.
async fn wait_for_view(node: LocalNode) -> Result<View, Error> {
    let mut time_left = STATUS_TIME_MAX;
    let started = node.wait_for_start(&mut time_left).await?;
    let runtime = &node.0.runtime;
    let deadline = runtime.now() + time_left;
    loop {
        match view(started) {
            Err(_) if runtime.now() < deadline => runtime.sleep(FORMING_PAUSE).await,
            view => return view,
        }
    }
}

/// Time between two checks whether a node has found its cluster.
const FORMING_PAUSE: Duration = Duration::from_millis(10);
/// Time limit of a question about the node itself.
const STATUS_TIME_MAX: Duration = Duration::from_secs(2);
