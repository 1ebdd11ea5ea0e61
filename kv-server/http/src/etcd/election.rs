//! Requests about locks and elections.

mod queue;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use kv_client::api::{Attach, Candidacy, Candidates, Item};
use kv_server_node::types::watch::Selection;

use self::queue::{QueueTicket, clients, commit_guarded};
use super::call::identity;
use super::message::{
    CampaignResponse, Done, LeaderKey, LeaderResponse, LeadershipRequest, LockRequest, LockResponse,
    UnlockRequest,
};
use super::wire::convert::{int, key_range, or_zero};
use super::wire::exchange::Answers;
use super::wire::fault::{Code, Fault};
use super::wire::inbox::Inbox;
use crate::request::gateway::{Gateway, RETRY_PAUSE};

/// Waits for a lock. The client has it until it unlocks the key, or until the lease ends.
pub(crate) async fn lock(gateway: &Arc<Gateway>, request: LockRequest) -> Result<LockResponse, Fault> {
    let ticket =
        QueueTicket::enter(gateway, &request.name, request.lease.cast_unsigned(), Bytes::new()).await?;
    let (ticket, revision) = ticket.wait().await?;
    let header = ticket.identity.renewed(gateway).await.header(revision);
    Ok(LockResponse { header, key: ticket.candidacy.key.clone() })
}

/// Gives a lock back.
pub(crate) async fn unlock(gateway: &Gateway, request: UnlockRequest) -> Result<Done, Fault> {
    Ok(Done { header: super::keys::kv::delete_key(gateway, request.key).await? })
}

/// Waits until the client is elected.
pub(crate) async fn campaign(
    gateway: &Arc<Gateway>,
    request: LockRequest,
) -> Result<CampaignResponse, Fault> {
    let LockRequest { name, lease, value } = request;
    let ticket = QueueTicket::enter(gateway, &name, lease.cast_unsigned(), value).await?;
    let (ticket, revision) = ticket.wait().await?;
    let (key, rev, lease) = (ticket.candidacy.key.clone(), int(ticket.candidacy.created), int(ticket.lease));
    let leader = Some(LeaderKey { name, key, rev, lease });
    Ok(CampaignResponse { header: ticket.identity.renewed(gateway).await.header(revision), leader })
}

/// Changes the value of the elected client.
pub(crate) async fn proclaim(gateway: &Gateway, request: LeadershipRequest) -> Result<Done, Fault> {
    let identity = identity(gateway).await?;
    let leader = leadership(request.leader)?;
    let candidacy = Candidacy { key: leader.key, created: or_zero(leader.rev) };
    let lease = leader.lease.cast_unsigned();
    let attach = if lease == 0 { Attach::Keep } else { Attach::To(lease) };
    match commit_guarded(gateway, candidacy.update(request.value, attach)).await? {
        Some(revision) => Ok(Done { header: identity.header(revision) }),
        None => Err(Fault::new(Code::Unknown, "election: not leader")),
    }
}

/// Gives the leadership back. It is not an error if the client has lost it.
pub(crate) async fn resign(gateway: &Gateway, request: LeadershipRequest) -> Result<Done, Fault> {
    let identity = identity(gateway).await?;
    let leader = leadership(request.leader)?;
    let candidacy = Candidacy { key: leader.key, created: or_zero(leader.rev) };
    let revision = commit_guarded(gateway, candidacy.exit()).await?;
    Ok(Done { header: identity.header(revision.unwrap_or_else(|| gateway.node.revision())) })
}

/// Checks the proof of a client that it leads. Without a revision, it would be true of a key that does not
/// exist.
fn leadership(leader: Option<LeaderKey>) -> Result<LeaderKey, Fault> {
    let leader = leader.filter(|leader| leader.rev > 0);
    let leader = leader.ok_or_else(|| Fault::new(Code::Unknown, "\"leader\" field must be provided"))?;
    key_range(leader.key.clone(), Bytes::new())?;
    Ok(leader)
}

/// Returns the value of the elected client.
pub(crate) async fn leader(gateway: &Gateway, request: LockRequest) -> Result<LeaderResponse, Fault> {
    let identity = identity(gateway).await?;
    match elected(gateway, &request.name).await? {
        (Some(item), revision) => {
            Ok(LeaderResponse { header: identity.header(revision), kv: Some(item.into()) })
        }
        (None, _) => Err(Fault::new(Code::Unknown, "election: no leader")),
    }
}

async fn elected(gateway: &Gateway, name: &Bytes) -> Result<(Option<Item>, u64), Fault> {
    let (clients, revision) = clients(gateway, name).await?;
    Ok((clients.into_iter().next(), revision))
}

/// Answers with the value of the elected client whenever it has changed.
pub(crate) async fn observe(
    gateway: &Arc<Gateway>,
    mut requests: Inbox<LockRequest>,
) -> Result<Answers<LeaderResponse>, Fault> {
    let request = requests.first(&gateway.runtime).await?;
    let identity = identity(gateway).await?;
    let (name, gateway) = (request.name, Arc::clone(gateway));
    // The state is the last value that was told, as the revision of its write; `None` after a denial.
    let leaders = stream::unfold(Some(0), move |sent| {
        let (name, gateway) = (name.clone(), Arc::clone(&gateway));
        async move {
            let sent = sent?;
            loop {
                let (item, revision) = match elected(&gateway, &name).await {
                    Ok(elected) => elected,
                    // A client without a user gets the second code.
                    Err(fault) if matches!(fault.code, Code::PermissionDenied | Code::InvalidArgument) => {
                        return Some((Err(fault), None));
                    }
                    Err(_) => {
                        gateway.runtime.sleep(RETRY_PAUSE).await;
                        continue;
                    }
                };
                if let Some(item) = item.filter(|item| item.modified != sent) {
                    let (modified, header) = (item.modified, identity.header(revision));
                    return Some((Ok(LeaderResponse { header, kv: Some(item.into()) }), Some(modified)));
                }
                wait_for_change(&gateway, &name, revision).await;
            }
        }
    });
    Ok(Box::pin(leaders))
}

/// Waits until a key of the election changes after a revision, or until that cannot be known.
async fn wait_for_change(gateway: &Gateway, name: &Bytes, after: u64) {
    let changes = gateway.next_changes(Candidates::of(name).keys(), after, Selection::default()).await;
    if changes.is_err_and(|error| !error.is_final()) {
        gateway.runtime.sleep(RETRY_PAUSE).await;
    }
}
