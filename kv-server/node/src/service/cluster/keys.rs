//! Keys of the cluster that this node accepts, for those who change them.

use rpc_core::runtime::Runtime;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use kv_client_protocol::api::{KeyUse, OLD_CLIENTS_MAX, OldClient, UserFile};
use kv_server_machine::{KvMachine, auth};
use parking_lot::{Mutex, MutexGuard};
use raft_node::Node;
use rpc_core::peer::PeerInfo;
use rpc_core::rpc::Ctx;
use rpc_core::security::{Identity, KeyId, PublicKey};

use crate::replica::while_awaited::WhileAwaited;
use crate::service::Running;

/// Returns the keys that this node accepts, and the clients that lack the newest one.
pub(in crate::service) async fn key_use(
    shown: &Arc<ShownKeys>,
    workers: &Runtime,
    running: &Running,
    ctx: &Ctx,
) -> KeyUse {
    let mut answer = KeyUse::default();
    let Some(keys) = running.peer.security().for_clients() else { return answer };
    answer.keys = keys.iter().map(|keys| keys.id().to_string()).collect();
    if keys.has_two() {
        let clients = without_key(running.peer.peers(), keys.newest().id());
        answer.old_count = clients.len() as u64;
        let may_see_names = ctx.identity == Identity::SharedKey;
        if may_see_names {
            let listed = clients.values().take(OLD_CLIENTS_MAX);
            answer.old_clients = listed.map(|client| describe(running, client)).collect();
        }

        // This reads the row of each user, which is no work for the thread of consensus.
        let shown = Arc::clone(shown);
        let node = running.node.clone();
        let new = keys.newest().id();
        let listing = async move { shown.files(&node, new, may_see_names) };
        let listed = WhileAwaited::new(workers.spawn("key files", listing)).await;
        // The node notices a failed disk by itself.
        answer.user_files = listed.ok().and_then(Result::ok);
    }
    answer
}

/// Key of the cluster with which each user last connected to this process. Only a connection proves that a file has a
/// key: a user who has fetched one may have failed to write it. A forgotten user counts as lacking the new key.
#[derive(Default)]
pub struct ShownKeys(Mutex<BTreeMap<PublicKey, KeyId>>);

impl ShownKeys {
    pub fn record(&self, connection: &PeerInfo) {
        let (Identity::Node(user), Some(key)) = (&connection.identity, connection.key) else { return };
        let mut shown = self.lock();
        if shown.len() >= SHOWN_KEYS_MAX {
            shown.clear();
        }
        shown.insert(*user, key);
    }

    fn files(&self, node: &Node<KvMachine>, new: KeyId, has_names: bool) -> io::Result<Vec<UserFile>> {
        let mut files = Vec::new();
        for name in node.look(|rows, _| auth::users(rows))? {
            let Some(user) = node.look(|rows, _| auth::user(rows, &name))? else { continue };
            // Users of the HTTP port need no key.
            let Ok(key) = user.key[..].try_into().map(PublicKey) else { continue };
            let mut file = UserFile::default();
            file.key = key.to_string();
            file.user = has_names.then_some(name);
            file.has_new_key = self.lock().get(&key) == Some(&new);
            files.push(file);
        }
        Ok(files)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PublicKey, KeyId>> {
        self.0.lock()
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

/// Number of users' keys at which all are forgotten. Only keys that were replaced or deleted can add up to it.
const SHOWN_KEYS_MAX: usize = 2 * auth::COUNT_MAX as usize;
