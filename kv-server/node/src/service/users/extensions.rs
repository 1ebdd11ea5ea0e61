//! Extension of the tokens that are in use: in the background, and many in one log entry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::KvError;
use kv_server_machine::KvMachine;
use kv_server_machine::auth::AuthCommand;
use kv_server_machine::native_txn::TransactionCommand;
use kv_server_machine::token_ends::{EXTENDED_MAX, Extension, TokenId};
use parking_lot::{Mutex, MutexGuard};
use raft_node::Node;
use rpc_core::runtime::Runtime;

use super::tokens::TokenTtl;
use crate::replica::{proposal, readiness};

/// Tokens that are being extended, or wait for that. One task runs while there are any.
#[derive(Clone, Default)]
pub(crate) struct Extensions(Arc<Mutex<BTreeSet<TokenId>>>);

impl Extensions {
    /// Extends a token soon. If that fails, its next use tries again.
    pub(crate) fn add(&self, runtime: &Runtime, node: &Node<KvMachine>, token: TokenId, ttl: TokenTtl) {
        // A token is used before its request is admitted.
        if !readiness::has_serving_level(node) {
            return;
        }
        let mut waiting = self.lock();
        let has_task = !waiting.is_empty();
        waiting.insert(token);
        if !has_task {
            runtime.spawn("token extensions", self.clone().extend_all(runtime.clone(), node.clone(), ttl));
        }
    }

    async fn extend_all(self, runtime: Runtime, node: Node<KvMachine>, ttl: TokenTtl) {
        loop {
            let tokens: Vec<_> = self.lock().iter().take(EXTENDED_MAX).cloned().collect();
            if let Err(error) = propose(&runtime, &node, tokens.clone(), ttl).await {
                tracing::debug!(%error, "tokens were not extended");
            }
            // Meanwhile this node applies the entry. Until then, each use of these tokens would add them again.
            runtime.sleep(PAUSE).await;
            let mut waiting = self.lock();
            for token in &tokens {
                waiting.remove(token);
            }
            if waiting.is_empty() {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<TokenId>> {
        self.0.lock()
    }
}

async fn propose(
    runtime: &Runtime,
    node: &Node<KvMachine>,
    tokens: Vec<TokenId>,
    ttl: TokenTtl,
) -> Result<(), KvError> {
    let wall_ms = runtime.wall_ms();
    let extension = Extension { now_s: wall_ms / 1_000, end_s: ttl.end_s(wall_ms), tokens };
    let command = TransactionCommand::Auth(AuthCommand::ExtendTokens(extension)).encode();
    let command = command.map_err(|error| KvError::Disk { reason: error.to_string() })?;
    proposal::settled(node.submit(command, runtime.now() + TIMEOUT).await, node).map(drop)
}

/// Pause after a log entry with extensions.
const PAUSE: Duration = Duration::from_millis(50);
/// Timeout of such an entry.
const TIMEOUT: Duration = Duration::from_secs(5);
