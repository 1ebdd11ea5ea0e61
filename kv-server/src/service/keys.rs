//! Keys of the cluster that this node accepts, for those who change them.

use std::collections::{BTreeMap, BTreeSet};

use kv_client::UserKey;
use kv_client::api::{KeyUse, KvKeys, OLD_CLIENTS_MAX, OldClient};
use rpc_core::peer::PeerInfo;
use rpc_core::rpc::{Ctx, Never};
use rpc_core::security::{Identity, KeyId};

use super::{Running, Service};
use crate::machine::auth;

// Neither method needs a right or a quorum: the caller has proved a key, and learns no secret but that of all users.
impl KvKeys for Service {
    async fn key_use(&self, ctx: Ctx) -> Result<KeyUse, Never> {
        let running = self.running.wait().await;
        let mut answer = KeyUse::default();
        let Some(keys) = running.peer.security().for_clients() else { return Ok(answer) };
        answer.keys = keys.iter().map(|keys| keys.id().to_string()).collect();
        if keys.has_two() {
            let clients = without_key(running.peer.peers(), keys.newest().id());
            answer.old_count = clients.len() as u64;
            if ctx.identity == Identity::SharedKey {
                let listed = clients.values().take(OLD_CLIENTS_MAX);
                answer.old_clients = listed.map(|client| describe(running, client)).collect();
            }
        }
        Ok(answer)
    }

    async fn user_keys(&self, _ctx: Ctx) -> Result<String, Never> {
        let keys = self.running.wait().await.peer.security().for_clients();
        Ok(keys.as_ref().map(UserKey::cluster_keys_text).unwrap_or_default())
    }
}

/// Returns one connection of each process that has called this node, but has no connection with `key`.
fn without_key(connections: Vec<PeerInfo>, key: KeyId) -> BTreeMap<u128, PeerInfo> {
    let (with, without): (Vec<_>, Vec<_>) =
        connections.into_iter().filter(|it| it.established).partition(|it| it.key == Some(key));
    let moved: BTreeSet<u128> = with.iter().map(|it| it.client_id).collect();
    let left = without.into_iter().filter(|it| it.inbound && !moved.contains(&it.client_id));
    left.map(|it| (it.client_id, it)).collect()
}

fn describe(running: &Running, connection: &PeerInfo) -> OldClient {
    let mut client = OldClient::default();
    client.address = connection.address.to_string();
    if let Identity::Node(key) = connection.identity {
        // The node notices a failed disk by itself.
        client.user = running.node.look(|rows, _| auth::user_with_key(rows, &key.0).unwrap_or_default());
    }
    client
}
