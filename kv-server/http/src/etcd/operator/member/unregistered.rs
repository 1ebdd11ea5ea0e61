//! Addition of a member below format level 7, where its node must run first.

use std::time::Duration;

use kv_client::api::{ChangeError, Member, MemberChange};
use kv_port::MemberError;

use super::fault::{of_change, unknown};
use crate::etcd::wire::fault::Fault;
use crate::request::gateway::Gateway;

/// Makes the node at an address a member, or goes on with that. Returns whether it votes.
pub(super) async fn take_in(gateway: &Gateway, address: &str) -> Result<bool, Fault> {
    let change = MemberChange::Add { address: address.to_owned() };
    let slow = async {
        gateway.runtime.sleep(ADDED_TIME_MAX).await;
        // A learner is an answer. Without one, the change goes on for as long as the caller waits.
        while gateway.write_time().is_some() && !is_listed(gateway, address).await {
            gateway.runtime.sleep(LEARNED_INTERVAL).await;
        }
    };
    let changed = tokio::select! {
        biased;
        changed = gateway.change_members(change) => Some(changed),
        () = slow => None,
    };
    let is_voter = matches!(changed, Some(Ok(_)));
    let is_done = |member: &Member| member.address == address && (member.voter || !is_voter);
    let is_member = learn(gateway, |members| members.iter().any(is_done)).await?;
    match changed {
        Some(Ok(_)) => Ok(true),
        Some(Err(MemberError::Change(ChangeError::Unfinished { .. }))) | None if is_member => Ok(false),
        Some(Err(error)) => Err(of_change(error)),
        None => Err(unknown()),
    }
}

async fn is_listed(gateway: &Gateway, address: &str) -> bool {
    gateway.status().await.is_ok_and(|status| status.members.iter().any(|member| member.address == address))
}

/// Waits until the node of this port knows of a change that the leader has made. Returns whether it does.
pub(super) async fn learn(gateway: &Gateway, is_known: impl Fn(&[Member]) -> bool) -> Result<bool, Fault> {
    let learned = async {
        while !is_known(&gateway.status().await?.members) {
            gateway.runtime.sleep(LEARNED_INTERVAL).await;
        }
        Ok(true)
    };
    // A call of gRPC that has reached its deadline is answered at once.
    let is_due = gateway.deadline.is_some() && gateway.write_time().is_none();
    let time = if is_due { LEARNED_INTERVAL } else { LEARNED_TIME_MAX };
    gateway.runtime.timeout(time, learned).await.unwrap_or(Ok(false))
}

/// Time in which a new member becomes a voter before the answer. `etcdctl` waits for 5 s.
pub(super) const ADDED_TIME_MAX: Duration = Duration::from_secs(4);
/// Time in which a node learns of a change.
const LEARNED_TIME_MAX: Duration = Duration::from_millis(500);
pub(super) const LEARNED_INTERVAL: Duration = Duration::from_millis(20);
