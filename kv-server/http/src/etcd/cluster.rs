//! Requests about the cluster.

use kv_client::api;
use serde_json::{Value, json};

use super::call::{identity, short_id};
use super::fault::Fault;
use super::message::{Empty, Member, MemberListResponse};
use crate::gateway::Gateway;

/// Version of etcd whose API is served. Tools choose paths and features by it.
pub(crate) const ETCD_VERSION: &str = "3.5.24";

/// Returns the versions that `/version` reports.
pub(crate) fn version() -> Value {
    // Some clients accept only these two fields.
    json!({"etcdserver": ETCD_VERSION, "etcdcluster": "3.5.0"})
}

/// Returns the members. Clients find the other nodes by them when one dies.
pub(crate) async fn members(gateway: &Gateway, _: Empty) -> Result<MemberListResponse, Fault> {
    let identity = identity(gateway).await?;
    let status = gateway.status().await?;
    let urls = gateway.members.urls(&status, &gateway.site.url).await;
    let listed = |(member, url): (&api::Member, Option<String>)| Member {
        id: short_id(member.id.into()),
        name: format!("node-{}", member.id),
        peer_urls: vec![peer_url(&member.address)],
        client_urls: url.into_iter().collect(),
        is_learner: !member.voter,
    };
    let members = status.members.iter().zip(urls).map(listed).collect();
    Ok(MemberListResponse { header: identity.header(status.revision), members })
}

/// Returns the URL under which the other members reach a node.
pub(super) fn peer_url(address: &str) -> String {
    format!("udp://{address}")
}
