//! Changes of the members.
//!
//! etcd adds a member before its node runs. Here, the node runs first, with `--join`: it gets the state, and
//! votes as soon as it has caught up.

use std::time::Duration;

use kv_client::api::{ChangeError, Member, MemberChange, Status};
use kv_port::MemberError;

use super::call::short_id;
use super::cluster;
use super::fault::{Code, Fault};
use super::message::{Empty, MemberAddRequest, MemberAddResponse, MemberListResponse, MemberRequest};
use crate::gateway::Gateway;

/// Adds the node at an address. It is still a learner in the answer if it needs longer to catch up.
pub(crate) async fn add(gateway: &Gateway, request: MemberAddRequest) -> Result<MemberAddResponse, Fault> {
    let [url] = &request.peer_urls[..] else {
        return Err(Fault::invalid("etcdserver: given member URLs are invalid: a member has one address"));
    };
    let address = address(url)?;
    take_in(gateway, &address).await?;
    let MemberListResponse { header, members } = cluster::members(gateway, Empty {}).await?;
    let url = cluster::peer_url(&address);
    let member = members.iter().find(|member| member.peer_urls.contains(&url)).cloned();
    Ok(MemberAddResponse { header, member, members })
}

/// Removes a member.
pub(crate) async fn remove(
    gateway: &Gateway,
    MemberRequest { id }: MemberRequest,
) -> Result<MemberListResponse, Fault> {
    let id = find(&gateway.status().await?, id)?.id;
    gateway.change_members(MemberChange::Remove { id }).await.map_err(fault)?;
    learn(gateway, |members| members.iter().all(|member| member.id != id)).await?;
    cluster::members(gateway, Empty {}).await
}

/// Waits until a learner votes. Members do that by themselves, so it is no error if this one already does.
pub(crate) async fn promote(
    gateway: &Gateway,
    MemberRequest { id }: MemberRequest,
) -> Result<MemberListResponse, Fault> {
    let status = gateway.status().await?;
    let member = find(&status, id)?;
    if !member.voter && !take_in(gateway, &member.address).await? {
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        return Err(Fault::new(Code::FailedPrecondition, text));
    }
    cluster::members(gateway, Empty {}).await
}

/// Makes the node at an address a member, or goes on with that. Returns whether it votes.
async fn take_in(gateway: &Gateway, address: &str) -> Result<bool, Fault> {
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
        Some(Err(error)) => Err(fault(error)),
        None => Err(unknown()),
    }
}

async fn is_listed(gateway: &Gateway, address: &str) -> bool {
    gateway.status().await.is_ok_and(|status| status.members.iter().any(|member| member.address == address))
}

/// Waits until the node of this port knows of a change that the leader has made. Returns whether it does.
async fn learn(gateway: &Gateway, is_known: impl Fn(&[Member]) -> bool) -> Result<bool, Fault> {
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

fn find(status: &Status, id: u64) -> Result<&Member, Fault> {
    let member = status.members.iter().find(|member| short_id(member.id.into()) == id);
    member.ok_or_else(|| Fault::new(Code::NotFound, "etcdserver: member not found"))
}

/// Returns the address in the URL of a member. `etcdctl` accepts only URLs with a scheme of HTTP.
fn address(url: &str) -> Result<String, Fault> {
    let address = url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/');
    match address.parse::<kv_client::Endpoint>() {
        Ok(address) => Ok(address.to_string()),
        Err(error) => Err(Fault::invalid(format!("etcdserver: given member URLs are invalid: {error}"))),
    }
}

/// Converts the error of a change to that of etcd.
pub(super) fn fault(error: MemberError) -> Fault {
    let text = match error {
        MemberError::Request(error) if !error.is_definite() => return unknown(),
        MemberError::Request(error) => return error.into(),
        MemberError::Change(ChangeError::UnknownMember { .. }) => {
            return Fault::new(Code::NotFound, "etcdserver: member not found");
        }
        MemberError::Change(ChangeError::AlreadyMember { .. }) => "Peer URLs already exists".to_owned(),
        MemberError::Change(ChangeError::QuorumAtRisk { .. }) => {
            "re-configuration failed due to not enough started members".to_owned()
        }
        MemberError::Change(error @ ChangeError::Unreachable { .. }) => {
            format!("{error}: start it with --join first")
        }
        MemberError::Change(ChangeError::Unfinished { .. }) => return unknown(),
        MemberError::Change(error) => error.to_string(),
    };
    Fault::new(Code::FailedPrecondition, format!("etcdserver: {text}"))
}

/// Returns the error for a change that may have been made.
fn unknown() -> Fault {
    let text = "etcdserver: the change may be under way or done: see the list of members";
    Fault::new(Code::DeadlineExceeded, text).of_unknown_outcome()
}

/// Time in which a new member becomes a voter before the answer. `etcdctl` waits for 5 s.
const ADDED_TIME_MAX: Duration = Duration::from_secs(4);
/// Time in which a node learns of a change.
const LEARNED_TIME_MAX: Duration = Duration::from_millis(500);
const LEARNED_INTERVAL: Duration = Duration::from_millis(20);
