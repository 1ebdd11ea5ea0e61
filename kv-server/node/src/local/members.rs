//! Requests of the HTTP server about the members of the cluster.

use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::join_all;
use kv_client_protocol::api::{
    Changed, KvError, KvNodeClient, MemberChange, RosterChange, RosterError, Status,
};
use kv_client_requests::load::{ClusterLoad, Missing};
use rpc_core::rpc::{CallError, Remote};

use super::handle::Call;
use super::repeat::Failure;
use crate::types::{Error, MemberError};

impl Call {
    /// Returns the member at `address` for calls.
    pub async fn remote(&self, address: &str) -> Result<Remote, Error> {
        let unreachable = |why: &str| Error::Unreachable(format!("{address}: {why}"));
        let running = self.service().running().ok_or_else(|| unreachable("this node does not run"))?;
        // A follower may never have needed the name of another follower. The first question starts its lookup.
        let runtime = self.service().runtime();
        let resolved_by = runtime.now() + ANSWER_TIME_MAX;
        let found = loop {
            match running.node.address_of(address) {
                Some(found) => break found,
                None if runtime.now() < resolved_by => runtime.sleep(LOOKUP_PAUSE).await,
                None => return Err(unreachable("no IP address is known")),
            }
        };
        Ok(running.peer.remote(found))
    }
}

/// Asks another member for its status and the URL of its HTTP server, as a client does.
pub(super) async fn member(call: Call, address: String) -> Result<(Status, Option<String>), Error> {
    let unreachable = |why: &str| Error::Unreachable(format!("{address}: {why}"));
    let remote = call.remote(&address).await?;
    let status = match KvNodeClient::new(remote.clone()).status().timeout(ANSWER_TIME_MAX).once().await {
        Ok(status) => status,
        Err(CallError::Method(never)) => match never {},
        Err(CallError::Rpc(error)) => return Err(unreachable(&error.message)),
    };
    match KvNodeClient::new(remote).http_address().timeout(ANSWER_TIME_MAX).once().await {
        Ok(answer) => Ok((status, answer.url)),
        Err(CallError::Method(never)) => match never {},
        Err(CallError::Rpc(error)) => Err(unreachable(&error.message)),
    }
}

/// Returns the last minute of all members. This node checks the client's rights, and asks the others as a member.
pub(super) async fn load(call: Call) -> Result<ClusterLoad, Error> {
    let call = &call;
    let own = call.service().last_minute_for(call.origin()).await?;
    let mut others = call.service().running().ok_or(KvError::Draining)?.node.status().members;
    others.retain(|member| member.id != own.times.id);

    let mut calls = Vec::new();
    for member in &others {
        calls.push(async move {
            let asked = KvNodeClient::new(call.remote(&member.address).await?);
            Ok::<_, Error>(asked.last_minute().timeout(LOAD_TIME_MAX).once().await)
        });
    }
    let answers = join_all(calls).await;

    let mut load = ClusterLoad { members: vec![own], missing: Vec::new() };
    for (member, answer) in others.iter().zip(answers) {
        let address = member.address.clone();
        match answer {
            Ok(answer) => load.add_answer(address, answer),
            Err(error) => load.missing.push(Missing { address, reason: error.to_string() }),
        }
    }
    Ok(load)
}

/// Changes the membership or the leader.
pub(super) async fn change(call: Call, change: MemberChange) -> Result<Changed, MemberError> {
    let attempt =
        || call.service().change_members_for(call.origin(), change.clone()).map_err(failure_of_change);
    call.repeat(attempt).await.map_err(MemberError::Request)?.map_err(MemberError::Change)
}

/// Changes the roster.
pub(super) async fn change_roster(
    call: Call,
    change: RosterChange,
) -> Result<Result<Changed, RosterError>, Error> {
    call.repeat(|| call.service().change_roster_for(call.origin(), change.clone()).map_err(failure_of_change))
        .await
}

/// Ends the attempts of a change that may have been made, so that no later refusal can hide that.
fn failure_of_change(error: Error) -> Failure {
    if error.is_definite() { Failure::Usual(error) } else { Failure::Final(error) }
}

/// Time limit of one call to another member.
pub const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// Time between two looks at a name that is being resolved.
const LOOKUP_PAUSE: Duration = Duration::from_millis(10);
/// Time for which a member is asked for its load. The slow ones matter most.
const LOAD_TIME_MAX: Duration = Duration::from_secs(2);
