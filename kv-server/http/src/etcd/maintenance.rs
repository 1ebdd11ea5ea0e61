//! Requests of operators.

use kv_client::api::{ChangeError, MemberChange, Role};
use kv_port::MemberError;

use super::call::{recent, short_id};
use super::cluster::ETCD_VERSION;
use super::convert::{int, known};
use super::fault::{Code, Fault};
use super::member;
use super::message::alarm_member::AlarmType;
use super::message::alarm_request::AlarmAction;
use super::message::{
    AlarmMember, AlarmRequest, AlarmResponse, Done, Empty, MoveLeaderRequest, ResponseHeader, StatusResponse,
};
use crate::gateway::Gateway;

/// Returns the status of the node.
pub(crate) async fn status(gateway: &Gateway, _: Empty) -> Result<StatusResponse, Fault> {
    let header = recent(gateway).await?;
    // Before the status is read, so that an answer without this error has a revision of the cluster.
    let no_data = gateway.node.check_data().err().map(|error| format!("etcdserver: {error}"));
    let status = gateway.status().await?;
    let leader =
        status.leader.as_ref().map_or(0, |leader| short_id(gateway.node.member_id(leader.id).into()));
    let no_leader = (leader == 0).then(|| "etcdserver: no leader".to_owned());
    let size = int(gateway.node.data_size().unwrap_or_default());
    Ok(StatusResponse {
        header: Some(ResponseHeader { revision: int(status.revision), ..header }),
        version: ETCD_VERSION.to_owned(),
        db_size: size,
        leader,
        raft_index: status.committed.unwrap_or_default(),
        raft_term: header.raft_term,
        raft_applied_index: status.applied.unwrap_or_default(),
        // The store reuses its space by itself.
        db_size_in_use: size,
        errors: no_leader.into_iter().chain(no_data).collect(),
        is_learner: status.role == Role::Learner,
    })
}

/// Returns the alarms. NOSPACE lasts exactly as long as writes are refused for lack of space, so disarming it has no
/// effect.
pub(crate) async fn alarm(gateway: &Gateway, request: AlarmRequest) -> Result<AlarmResponse, Fault> {
    let action = known(request.action)?;
    match action {
        AlarmAction::Activate => return Err(Fault::invalid("etcdserver: alarms cannot be activated")),
        AlarmAction::Deactivate => gateway.check_operator().await?,
        // etcdctl reads them to tell whether a node is healthy.
        AlarmAction::Get => gateway.node.check_data()?,
    }
    let no_space = |node: u64| AlarmMember {
        member_id: short_id(gateway.node.member_id(node).into()),
        alarm: AlarmType::Nospace as i32,
    };
    let mut alarms: Vec<_> = gateway.node.alarms().await?.into_iter().map(no_space).collect();
    alarms.retain(|alarm| match action {
        AlarmAction::Deactivate => alarm.alarm == request.alarm && alarm.member_id == request.member_id,
        _ => alarm.alarm == request.alarm || request.alarm == AlarmType::None as i32,
    });
    Ok(AlarmResponse { header: Some(recent(gateway).await?), alarms })
}

/// Gives the space of deleted keys back to the file system of this node, which serves meanwhile.
pub(crate) async fn defragment(gateway: &Gateway, _: Empty) -> Result<Done, Fault> {
    gateway.node.defragment(gateway.asker()).await?;
    done(gateway).await
}

async fn done(gateway: &Gateway) -> Result<Done, Fault> {
    Ok(Done { header: Some(recent(gateway).await?) })
}

/// Moves the leadership to a member. Any node accepts this, not only the leader as in etcd.
pub(crate) async fn move_leader(gateway: &Gateway, request: MoveLeaderRequest) -> Result<Done, Fault> {
    gateway.check_operator().await?;
    let roster = gateway.node.roster().await?;
    let target = roster.members.iter().find(|member| short_id(member.id.into()) == request.target_id);
    let target = target.filter(|member| member.voter);
    let target =
        target.ok_or_else(|| Fault::new(Code::FailedPrecondition, "etcdserver: bad leader transferee"))?;
    let change = MemberChange::Lead { id: target.node };
    match gateway.change_members(change).await {
        Ok(_) => done(gateway).await,
        // The usual advice to start the node with `--join` is wrong for a member.
        Err(MemberError::Change(error @ ChangeError::Unreachable { .. })) => {
            Err(Fault::new(Code::FailedPrecondition, format!("etcdserver: {error}")))
        }
        Err(error) => Err(member::of_change(error)),
    }
}
