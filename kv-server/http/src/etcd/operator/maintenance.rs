//! Requests of operators.

use kv_client::api::{ChangeError, MemberChange, Role};
use kv_server_machine::alarms::{Alarm, Raised};
use kv_server_node::types::MemberError;

use super::cluster::ETCD_VERSION;
use super::member;
use crate::etcd::call::{recent, short_id};
use crate::etcd::message::alarm_member::AlarmType;
use crate::etcd::message::alarm_request::AlarmAction;
use crate::etcd::message::{
    AlarmMember, AlarmRequest, AlarmResponse, Done, Empty, MoveLeaderRequest, ResponseHeader, StatusResponse,
};
use crate::etcd::wire::convert::{int, known};
use crate::etcd::wire::fault::{Code, Fault};
use crate::request::gateway::Gateway;

/// Returns the status of the node.
pub(crate) async fn status(gateway: &Gateway, _: Empty) -> Result<StatusResponse, Fault> {
    let header = recent(gateway).await?;
    // Before the status is read, so that an answer without this error has a revision of the cluster.
    let no_data = gateway.node.check_data().err().map(|error| format!("etcdserver: {error}"));
    let status = gateway.status().await?;
    let leader =
        status.leader.as_ref().map_or(0, |leader| short_id(gateway.node.member_id(leader.id).into()));
    let no_leader = (leader == 0).then(|| "etcdserver: no leader".to_owned());
    let line = |Raised { member, alarm }| format!("memberID:{member} alarm:{} ", alarm.name());
    let alarms = gateway.node.raised_alarms().into_iter().map(line);
    let stall = gateway.node.disk_stall();
    // A look at a stalled disk could block this worker, and further calls all the others.
    let size = if stall.is_none() { gateway.node.data_size().map_or(0, int) } else { 0 };
    Ok(StatusResponse {
        header: Some(ResponseHeader { revision: int(status.revision).max(header.revision), ..header }),
        version: ETCD_VERSION.to_owned(),
        db_size: size,
        leader,
        raft_index: status.committed.unwrap_or_default(),
        raft_term: header.raft_term,
        raft_applied_index: status.applied.unwrap_or_default(),
        // The store reuses its space by itself.
        db_size_in_use: size,
        errors: no_leader
            .into_iter()
            .chain(no_data)
            .chain(stall)
            .chain(gateway.node.unreachable())
            .chain(alarms)
            .collect(),
        is_learner: status.role == Role::Learner,
    })
}

/// Lists, raises or disarms alarms. One for a full disk or memory lasts exactly as long as its reason, so disarming it has
/// no effect.
pub(crate) async fn alarm(gateway: &Gateway, request: AlarmRequest) -> Result<AlarmResponse, Fault> {
    let action = known(request.action)?;
    let kind = match known(request.alarm)? {
        AlarmType::None => None,
        AlarmType::Nospace => Some(Alarm::NoSpace),
        AlarmType::Corrupt => Some(Alarm::Corrupt),
    };
    let named = kind.map(|alarm| Raised { member: request.member_id, alarm });
    let alarms = match (action, named) {
        (AlarmAction::Get, _) => {
            // etcdctl reads them to tell whether a node is healthy.
            gateway.node.check_data()?;
            let mut alarms = all_alarms(gateway).await?;
            alarms.retain(|raised| kind.is_none_or(|kind| raised.alarm == kind));
            alarms
        }
        (_, None) => gateway.check_operator().await.map(|()| Vec::new())?,
        (AlarmAction::Activate, Some(raised)) => {
            gateway.node.change_alarm(gateway.writer(), raised, true).await?;
            vec![raised]
        }
        (AlarmAction::Deactivate, Some(raised)) => {
            let was_raised = gateway.node.change_alarm(gateway.writer(), raised, false).await?;
            let is_known = was_raised || all_alarms(gateway).await?.contains(&raised);
            Vec::from_iter(is_known.then_some(raised))
        }
    };
    let listed = |Raised { member, alarm }| {
        let kind = if alarm == Alarm::NoSpace { AlarmType::Nospace } else { AlarmType::Corrupt };
        AlarmMember { member_id: member, alarm: kind.into() }
    };
    Ok(AlarmResponse {
        header: Some(recent(gateway).await?),
        alarms: alarms.into_iter().map(listed).collect(),
    })
}

async fn all_alarms(gateway: &Gateway) -> Result<Vec<Raised>, Fault> {
    // `etcdctl alarm disarm` succeeds without another request if the list is empty.
    gateway.node.catch_up().await?;
    let full = gateway.node.alarms().await?;
    let mut alarms = gateway.node.raised_alarms();
    for node in full {
        let raised = Raised { member: short_id(gateway.node.member_id(node).into()), alarm: Alarm::NoSpace };
        if !alarms.contains(&raised) {
            alarms.push(raised);
        }
    }
    Ok(alarms)
}

/// Gives the space of deleted keys back to the file system of this node, which serves meanwhile.
pub(crate) async fn defragment(gateway: &Gateway, _: Empty) -> Result<Done, Fault> {
    gateway.node.defragment(gateway.context()).await?;
    done(gateway).await
}

async fn done(gateway: &Gateway) -> Result<Done, Fault> {
    Ok(Done { header: Some(recent(gateway).await?) })
}

/// Moves the leadership to a member. Any node accepts this, not only the leader as in etcd.
pub(crate) async fn move_leader(gateway: &Gateway, request: MoveLeaderRequest) -> Result<Done, Fault> {
    gateway.check_operator().await?;
    let roster = member::confirmed_roster(gateway).await?;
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
