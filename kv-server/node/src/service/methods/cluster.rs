//! Methods for operators, for other members, and for clusters that follow this one.

use bytes::Bytes;
use kv_client_protocol::api::{
    ChangeError, Changed, FollowOrder, FollowStatus, HttpAddress, InspectRequest, Inspected, JoinReply,
    JoinRequest, KeyUse, KvError, KvFollow, KvHttp, KvKeys, KvLearners, KvRoster, KvSize, Learners,
    MemberChange, MemberFaults, MemberFaultsRequest, MemberLoad, ResizeRequest, Resized, Roster,
    RosterChange, RosterError,
};
use kv_client_requests::UserKey;
use kv_port::Error;
use kv_port::alarm::Raised;
use kv_port::source::{Pair, SourceError};
use raft_node::host::Export;
use rpc_core::rpc::{Ctx, Never};

use crate::audit::AdminAction;
use crate::follow;
use crate::follow::cluster::{self, Answer, Followed, Question};
use crate::follow::members::{MemberQuestion, StandbyMember};
use crate::replica::{refusal, whole};
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::admit::requests;
use crate::service::cluster::http::ELECTION_TIME;
use crate::service::cluster::size::Leader;
use crate::service::cluster::{admin, alarms, keys, load, roster};
use crate::service::{Running, Service, answer_by};
use crate::size::plan::{self, Admission};

impl KvFollow for Service {
    // As the status of the node, it needs neither a right nor a quorum.
    async fn follow_status(&self, ctx: Ctx, asks_leader: bool) -> Result<FollowStatus, KvError> {
        let running = self.running.wait().await;
        running.require_data(&self.runtime, answer_by(self.runtime.now(), ctx.deadline)).await?;
        running.relations(asks_leader).await
    }

    async fn follow_order(&self, ctx: Ctx, order: FollowOrder) -> Result<FollowStatus, KvError> {
        let replaces = matches!(order, FollowOrder::Start { replace: true, .. });
        let admitted = self.admit(&ctx, Operation::Follow { replaces }).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = follow::order(&running.follow, order, deadline);
        admitted.serve_as(work, requests::ordered).await
    }

    async fn follow_inspect(&self, ctx: Ctx, request: InspectRequest) -> Result<Inspected, KvError> {
        let admitted = self.admit(&ctx, Operation::Follow { replaces: false }).await?;
        let running = admitted.running;
        let work = async {
            running.cluster()?;
            follow::inspect(&running.follow, request).await
        };
        admitted.serve(work).await
    }
}

impl Followed for Service {
    async fn ask(&self, ctx: Ctx, pair: Pair, question: Question) -> Result<Answer, SourceError> {
        self.check_sender(&ctx).map_err(|error| SourceError::Refused(error.to_string()))?;
        let running = self.running.wait().await;
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        if !matches!(question, Question::Alive) {
            self.admit_follower(&ctx, running).await.map_err(source_error)?;
        }

        let is_open_poll = matches!(question, Question::Changes(_)) && !running.requires_users();
        let answer = cluster::serve(&self.runtime, &running.node, pair, question, deadline).await?;
        // Authentication may have been turned on during the wait, before these changes were made.
        if is_open_poll && running.requires_users() {
            self.admit_follower(&ctx, running).await.map_err(source_error)?;
        }
        Ok(answer)
    }
}

impl StandbyMember for Service {
    async fn ask(&self, ctx: Ctx, cluster: u128, question: MemberQuestion) -> Result<Option<Bytes>, KvError> {
        self.check_sender(&ctx)?;
        let running = self.running.wait().await;
        running.check_cluster(cluster)?;
        Ok(running.follow.answer(question))
    }
}

impl KvHttp for Service {
    async fn http_address(&self, _ctx: Ctx) -> Result<HttpAddress, Never> {
        // The URL is known when the node runs.
        self.running.wait().await;
        Ok(HttpAddress { url: self.cluster.http_url.get().cloned() })
    }
}

// Neither method needs a right or a quorum: the caller has proved a key, and learns no secret but that of all users.
impl KvKeys for Service {
    async fn key_use(&self, ctx: Ctx) -> Result<KeyUse, Never> {
        let running = self.running.wait().await;
        Ok(keys::key_use(&self.cluster.shown_keys, &self.workers, running, &ctx).await)
    }

    async fn user_keys(&self, _ctx: Ctx) -> Result<String, Never> {
        let keys = self.running.wait().await.peer.security().for_clients();
        Ok(keys.as_ref().map(UserKey::cluster_keys_text).unwrap_or_default())
    }
}

impl KvLearners for Service {
    async fn learners(&self, ctx: Ctx) -> Result<Learners, KvError> {
        let running = self.running.wait().await;
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        let learners = running.node.learners(deadline).await;
        Ok(Learners { learners: learners.map_err(|refused| refusal::of(refused, &running.node))? })
    }
}

impl KvRoster for Service {
    async fn roster(&self, ctx: Ctx) -> Result<Roster, KvError> {
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        self.running.wait().await.recent_roster(&self.runtime, deadline).await
    }

    async fn roster_change(&self, ctx: Ctx, change: RosterChange) -> Result<Changed, RosterError> {
        let changed = self.change_roster_for((&ctx).into(), change).await;
        changed.unwrap_or_else(|error| Err(KvError::from(error).into()))
    }
}

impl KvSize for Service {
    async fn resize(&self, ctx: Ctx, request: ResizeRequest) -> Result<Resized, ChangeError> {
        let action = AdminAction::Resize { size: request.size };
        let admitted = self.admit(&ctx, Operation::MemberChange(&action)).await.map_err(KvError::from)?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = async {
            let leader = Leader::of(&self.cluster.sizing, &self.runtime, running, deadline)?;
            split(leader.resize(request.size).await)
        };
        admitted.serve_as::<_, KvError>(work, requests::members_changed).await?
    }

    async fn take_place(&self, ctx: Ctx, request: JoinRequest) -> Result<JoinReply, ChangeError> {
        self.check_sender(&ctx)?;
        let running = self.running.wait().await;
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        let leader = Leader::of(&self.cluster.sizing, &self.runtime, running, deadline)?;
        // A node beyond the size asks every second. That is no change, for the audit log or the metrics.
        if let Admission::Answer(reply) = plan::admission(&leader.view(), &request) {
            return Ok(reply);
        }
        let action = AdminAction::Join { number: request.number };
        let admitted = self.admit(&ctx, Operation::MemberChange(&action)).await.map_err(KvError::from)?;
        admitted
            .serve_as::<_, KvError>(async { split(leader.admit(&request).await) }, requests::members_changed)
            .await?
    }
}

impl Service {
    /// Changes the membership or the leader, in one attempt. The inner error is the leader's reason against the change.
    pub(crate) async fn change_members_for(
        &self,
        origin: Origin<'_>,
        change: MemberChange,
    ) -> Result<Result<Changed, ChangeError>, Error> {
        let admitted =
            self.admit(origin, Operation::MemberChange(&AdminAction::Members(change.clone()))).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = async {
            match admin::member_change(running, change, deadline).await {
                Err(ChangeError::Refused(error)) => Err(error),
                changed => Ok(changed),
            }
        };
        admitted.serve_as(work, requests::members_changed).await
    }

    /// Raises or disarms a stored alarm, in one attempt. Returns whether that was a change.
    pub(crate) async fn change_alarm(
        &self,
        origin: Origin<'_>,
        raised: Raised,
        is_raised: bool,
    ) -> Result<bool, Error> {
        let admitted = self.admit(origin, Operation::Alarm).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = alarms::change(running, raised, is_raised, deadline);
        admitted.serve(work).await
    }

    pub(in crate::service) async fn serve_member_faults(
        &self,
        ctx: Ctx,
        request: MemberFaultsRequest,
    ) -> Result<MemberFaults, KvError> {
        let admitted = self.admit(&ctx, Operation::Faults).await?;
        let node = &admitted.running.node;
        // A node without faults admits no such request.
        let change = || self.cluster.faults.as_ref().map(|it| it.change(&self.runtime, node, request));
        admitted.serve(async { Ok::<_, KvError>(change().unwrap_or_default()) }).await
    }

    /// Checks that this node may show its data to a follower, and obey its fence.
    async fn admit_follower(&self, ctx: &Ctx, running: &Running) -> Result<(), Error> {
        // The data says whether authentication is on.
        running.require_data(&self.runtime, answer_by(self.runtime.now(), ctx.deadline)).await?;
        if self.admission.is_unproven(ctx, running) {
            self.admit(ctx, Operation::Follow { replaces: false }).await?;
        }
        Ok(())
    }

    /// Checks that a client of the port may make the requests of operators.
    pub(crate) async fn check_operator(&self, origin: Origin<'_>) -> Result<(), Error> {
        self.admit(origin, Operation::Operate).await.map(drop)
    }

    /// Gives the space of deleted keys back to the file system.
    pub(crate) async fn defragment(&self, origin: Origin<'_>) -> Result<(), Error> {
        let admitted = self.admit(origin, Operation::Operate).await?;
        let node = &admitted.running.node;
        admitted.serve(async { node.defragment().await.map_err(Error::disk) }).await
    }

    /// Checks that a client may ask for a snapshot, as far as this node knows.
    pub(crate) async fn check_exporter(&self, origin: Origin<'_>) -> Result<(), Error> {
        let is_alone = self.running.wait().await.is_alone(&self.runtime).await;
        let operation = if is_alone { Operation::OwnSnapshot } else { Operation::Operate };
        self.admit(origin, operation).await.map(drop)
    }

    /// Begins to export a state that has every write that was answered before. Without a quorum, it exports the state of this
    /// node, as etcd does: that is the first step of a recovery.
    pub(crate) async fn export(&self, origin: Origin<'_>) -> Result<Export, Error> {
        if self.running.wait().await.is_alone(&self.runtime).await {
            let admitted = self.admit(origin, Operation::OwnSnapshot).await?;
            let node = &admitted.running.node;
            tracing::warn!(
                "this node has no leader, so its snapshot may lack the last writes of the cluster"
            );
            return admitted.serve(whole::only_whole(node, node.export_own())).await;
        }
        let admitted = self.admit(origin, Operation::Snapshot).await?;
        let (node, deadline) = (&admitted.running.node, admitted.deadline);
        // If the quorum is lost meanwhile, the next attempt must still find time.
        let deadline = deadline.min(self.runtime.now() + 2 * ELECTION_TIME);
        admitted.serve(whole::only_whole(node, node.export(deadline))).await
    }

    /// Returns the last minute of this node to an operator.
    pub(crate) async fn last_minute_for(&self, origin: Origin<'_>) -> Result<MemberLoad, Error> {
        // The question is not counted, so that watching the load adds none.
        self.check_operator(origin).await?;
        let node = &self.running.wait().await.node;
        let minute = self.admission.last_minute(self.runtime.now());
        load::report(&self.workers, &self.watches, node, minute).await
    }

    /// Changes the roster, in one attempt. The inner error is the leader's reason against the change.
    pub(crate) async fn change_roster_for(
        &self,
        origin: Origin<'_>,
        change: RosterChange,
    ) -> Result<Result<Changed, RosterError>, Error> {
        let admitted =
            self.admit(origin, Operation::MemberChange(&AdminAction::Roster(change.clone()))).await?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let work = roster::change_roster(running, change, deadline);
        admitted.serve_as(work, requests::roster_changed).await
    }
}

/// Converts a refusal for a follower.
fn source_error(error: Error) -> SourceError {
    match error.auth() {
        Some(_) => SourceError::Refused(error.to_string()),
        None => SourceError::Unavailable(error.to_string()),
    }
}

/// Separates a refusal from the leader's reasons against a change, as the metrics do.
fn split<T>(result: Result<T, ChangeError>) -> Result<Result<T, ChangeError>, KvError> {
    match result {
        Err(ChangeError::Refused(error)) => Err(error),
        result => Ok(result),
    }
}
