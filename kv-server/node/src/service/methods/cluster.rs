//! Methods for members, sessions, alarms and snapshots.

use kv_client_protocol::api::{
    ChangeError, Changed, EndSessions, KvCluster, KvError, Learners, MemberChange, Roster, RosterChange,
    RosterError, SESSIONS_LISTED_MAX, SessionTable, SessionsEnded, SessionsRequest, SnapshotBytes,
    SnapshotOffer, SnapshotPart,
};
use kv_server_machine::alarms::Raised;
use raft_node::mvcc::Export;
use rpc_core::rpc::Ctx;

use crate::audit::AdminAction;
use crate::replica::{refusal, whole};
use crate::service::admit::admitted::Admitted;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::admit::requests;
use crate::service::cluster::http::ELECTION_TIME;
use crate::service::cluster::{admin, alarms, roster};
use crate::service::keys::sessions;
use crate::service::{Service, answer_by};
use crate::types::Error;

impl KvCluster for Service {
    async fn roster(&self, ctx: Ctx) -> Result<Roster, KvError> {
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        self.running.wait().await.recent_roster(&self.runtime, deadline).await
    }

    async fn learners(&self, ctx: Ctx) -> Result<Learners, KvError> {
        let running = self.running.wait().await;
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        let learners = running.node.learners(deadline).await;
        Ok(Learners { learners: learners.map_err(|refused| refusal::of(refused, &running.node))? })
    }

    async fn member_change(&self, ctx: Ctx, change: MemberChange) -> Result<Changed, ChangeError> {
        let changed = self.change_members_for((&ctx).into(), change).await;
        changed.unwrap_or_else(|error| Err(ChangeError::Refused(error.into())))
    }

    async fn roster_change(&self, ctx: Ctx, change: RosterChange) -> Result<Changed, RosterError> {
        let changed = self.change_roster_for((&ctx).into(), change).await;
        changed.unwrap_or_else(|error| Err(KvError::from(error).into()))
    }

    async fn sessions(&self, ctx: Ctx, request: SessionsRequest) -> Result<SessionTable, KvError> {
        let admitted = self.admit(&ctx, Operation::Sessions).await?;
        let running = admitted.running;
        let count = request.count.min(SESSIONS_LISTED_MAX) as usize;
        admitted.serve(async { Ok::<_, KvError>(running.node.sessions(count)) }).await
    }

    async fn end_sessions(&self, ctx: Ctx, which: EndSessions) -> Result<SessionsEnded, KvError> {
        let admitted = self.admit(&ctx, Operation::EndSessions).await?;
        let Admitted { running, deadline, .. } = admitted;
        admitted.serve(sessions::end(running, which, deadline)).await
    }

    async fn snapshot(&self, ctx: Ctx) -> Result<SnapshotOffer, KvError> {
        let admitted = self.admit(&ctx, Operation::Snapshot).await?;
        let Admitted { running, deadline, .. } = admitted;
        admitted.serve(admin::snapshot(running, deadline)).await
    }

    async fn snapshot_part(&self, ctx: Ctx, request: SnapshotPart) -> Result<SnapshotBytes, KvError> {
        let admitted = self.admit(&ctx, Operation::SnapshotPart).await?;
        let running = admitted.running;
        admitted.serve(admin::snapshot_part(running, request)).await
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
        let Admitted { running, deadline, .. } = admitted;
        let work = async { requests::split_refusal(admin::member_change(running, change, deadline).await) };
        admitted.serve_as(work, requests::members_changed).await
    }

    /// Changes the roster, in one attempt. The inner error is the leader's reason against the change.
    pub(crate) async fn change_roster_for(
        &self,
        origin: Origin<'_>,
        change: RosterChange,
    ) -> Result<Result<Changed, RosterError>, Error> {
        let admitted =
            self.admit(origin, Operation::MemberChange(&AdminAction::Roster(change.clone()))).await?;
        let Admitted { running, deadline, .. } = admitted;
        let work = roster::change_roster(running, change, deadline);
        admitted.serve_as(work, requests::roster_changed).await
    }

    /// Raises or disarms a stored alarm, in one attempt. Returns whether that was a change.
    pub(crate) async fn change_alarm(
        &self,
        origin: Origin<'_>,
        raised: Raised,
        is_raised: bool,
    ) -> Result<bool, Error> {
        let admitted = self.admit(origin, Operation::Alarm).await?;
        let Admitted { running, deadline, .. } = admitted;
        let work = alarms::change(running, raised, is_raised, deadline);
        admitted.serve(work).await
    }

    /// Checks that a client may ask for a snapshot, as far as this node knows.
    pub async fn check_exporter(&self, origin: Origin<'_>) -> Result<(), Error> {
        let is_alone = self.running.wait().await.is_alone(&self.runtime).await;
        let operation = if is_alone { Operation::OwnSnapshot } else { Operation::Operate };
        self.admit(origin, operation).await.map(drop)
    }

    /// Begins to export a state that has every write that was answered before. Without a quorum, it exports the state of this
    /// node, as etcd does: that is the first step of a recovery.
    pub async fn export(&self, origin: Origin<'_>) -> Result<Export, Error> {
        if self.running.wait().await.is_alone(&self.runtime).await {
            let admitted = self.admit(origin, Operation::OwnSnapshot).await?;
            let node = &admitted.running.node;
            tracing::warn!(
                "this node has no leader, so its snapshot may lack the last writes of the cluster"
            );
            return admitted.serve(whole::only_whole(node, node.export_own())).await;
        }
        let admitted = self.admit(origin, Operation::Snapshot).await?;
        let node = &admitted.running.node;
        // If the quorum is lost meanwhile, the next attempt must still find time.
        let deadline = admitted.deadline.min(self.runtime.now() + 2 * ELECTION_TIME);
        admitted.serve(whole::only_whole(node, node.export(deadline))).await
    }
}
