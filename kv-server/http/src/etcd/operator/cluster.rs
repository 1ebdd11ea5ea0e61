//! Requests about the cluster.

use kv_client::api::{Roster, RosterMember};
use serde_json::{Value, json};

use crate::etcd::call::{identity, short_id};
use crate::etcd::message::{Empty, Member, MemberListResponse};
use crate::etcd::wire::fault::Fault;
use crate::request::gateway::Gateway;

/// Version of etcd whose API is served. Tools choose paths and features by it.
pub const ETCD_VERSION: &str = "3.6.14";

/// Returns the versions that `/version` reports.
pub(crate) fn version() -> Value {
    // Some clients accept only these two fields.
    json!({"etcdserver": ETCD_VERSION, "etcdcluster": "3.6.0"})
}

/// Returns the members. Clients find the other nodes by them when one dies.
pub(crate) async fn members(gateway: &Gateway, _: Empty) -> Result<MemberListResponse, Fault> {
    // This waits for a node that has not found its cluster yet.
    identity(gateway).await?;
    list(gateway, gateway.node.roster().await?).await
}

/// Returns the members of `roster` in etcd's form.
pub(crate) async fn list(gateway: &Gateway, mut roster: Roster) -> Result<MemberListResponse, Fault> {
    let identity = identity(gateway).await?;
    let status = gateway.status().await?;
    // Just after its start, only a member itself knows its URL.
    if roster.members.iter().any(|member| member.node.is_some() && member.client_urls.is_empty()) {
        let urls = gateway.members.urls(&status, &gateway.site.url).await;
        for (node, url) in status.members.iter().zip(urls) {
            let member = roster.members.iter_mut().find(|member| member.node == Some(node.id));
            if let Some(member) = member.filter(|member| member.client_urls.is_empty()) {
                member.client_urls.extend(url);
            }
        }
    }
    if let Some(horizon) = gateway.horizon {
        for member in &mut roster.members {
            horizon.narrow(&mut member.client_urls);
        }
    }

    let listed = |member: RosterMember| Member {
        id: short_id(member.id.into()),
        is_learner: member.learner || member.node.is_some() && !member.voter,
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
    };
    let members = roster.members.into_iter().map(listed).collect();
    Ok(MemberListResponse { header: identity.header(status.revision), members })
}
