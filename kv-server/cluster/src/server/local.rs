//! A server for callers in its own process: the requests of its node, and those that need its features or its process.

use std::fs::File;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_client_protocol::api::{BackupStatus, FollowStatus, KvBackupClient, KvError};
use kv_client_requests::Client;
use kv_server_node::local::{ANSWER_TIME_MAX, LocalNode};
use kv_server_node::types::{Answer, Error, RequestContext};
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;
use tokio::sync::{Mutex, oneshot};

use super::Server;
use crate::etcd_snapshot;

/// Maximum time until this node has every write that was answered before a snapshot.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(10);

/// Parts of a node's process that the node itself does not know. A simulated node has none.
pub trait Process: Send + Sync {
    /// Returns the metrics of the node in the text format of OpenMetrics, without the mark at its end.
    fn metrics(&self, server: &Server) -> String;

    /// Returns the size of the node's data on its disk in bytes.
    fn data_size(&self) -> Option<u64>;

    /// Returns a directory with space for snapshots.
    fn data_dir(&self) -> PathBuf;

    /// Returns a client of the node with the cluster's key.
    fn client(&self) -> Client;
}

/// Snapshot in the format of etcd.
#[derive(Debug)]
pub struct Snapshot {
    /// File without a name, at its beginning.
    pub file: File,
    /// Revision of the state in it.
    pub revision: u64,
}

/// Server that the HTTP server calls. It exists before the node has started, and requests wait for that. Cheap to clone.
#[derive(Clone)]
pub struct LocalServer(Arc<Shared>);

struct Shared {
    node: LocalNode,
    /// Runtime of the callers.
    runtime: Runtime,
    process: Option<Box<dyn Process>>,
    /// Set before `node` serves a request.
    server: OnceLock<Server>,
    /// Locked while a snapshot is written, because each takes a thread, memory and disk space.
    snapshot_turn: Mutex<()>,
}

impl Deref for LocalServer {
    type Target = LocalNode;

    fn deref(&self) -> &LocalNode {
        &self.0.node
    }
}

impl LocalServer {
    /// Creates the server for callers whose tasks run in `runtime`. Requests wait for [`LocalServer::start`].
    pub fn new(runtime: Runtime, process: Option<Box<dyn Process>>) -> Self {
        let node = LocalNode::new(runtime.clone());
        Self(Arc::new(Shared {
            node,
            runtime,
            process,
            server: OnceLock::new(),
            snapshot_turn: Mutex::new(()),
        }))
    }

    /// Returns a started server without a process, as in a simulation. `runtime` may be that of `server`.
    pub fn of(server: &Server, runtime: &Runtime) -> Self {
        let local = Self::new(runtime.clone(), None);
        local.start(server);
        local
    }

    /// Passes the requests to `server` from now on. Only the first call has an effect.
    pub fn start(&self, server: &Server) {
        self.0.node.start(&self.0.server.get_or_init(|| server.clone()).service);
    }

    /// Returns the server, within a request that its node serves.
    fn server(&self) -> &Server {
        self.0.server.get().expect("the node serves requests only after the start")
    }

    /// Returns the metrics of the node in the text format of OpenMetrics, without the mark at its end.
    pub fn metrics(&self) -> String {
        match (&self.0.process, self.0.server.get()) {
            (Some(process), Some(server)) => process.metrics(server),
            _ => String::new(),
        }
    }

    /// Returns the size of the node's data on its disk in bytes, if that is known.
    pub fn data_size(&self) -> Option<u64> {
        self.0.process.as_ref()?.data_size()
    }

    /// Returns an ordinary client with the rights of `context`, for libraries such as the flows; `None` if there is none.
    pub fn client(&self, context: RequestContext) -> Option<Client> {
        let client = self.0.process.as_ref()?.client().acting_as(context.login);
        Some(match context.address {
            Some(address) => client.acting_from(address),
            None => client,
        })
    }

    /// Returns the state of the backups as the member at `address` knows it, or this node without an address; `None` if
    /// it makes none.
    pub fn backup_status(&self, address: Option<String>) -> Answer<Option<BackupStatus>> {
        let local = self.clone();
        self.ask_node(RequestContext::internal(), |call| async move {
            let Some(address) = address else {
                return Ok(local.server().backups().map(|backups| backups.status()));
            };
            let member = KvBackupClient::new(call.remote(&address).await?);
            match member.backup_status().timeout(ANSWER_TIME_MAX).once().await {
                Ok(status) => Ok(status),
                Err(CallError::Method(error)) => Err(error.into()),
                Err(CallError::Rpc(error)) => {
                    Err(Error::Unreachable(format!("{address}: {}", error.message)))
                }
            }
        })
    }

    /// Returns the relations to other clusters: as the leader knows them if `asks_leader` and it answers.
    pub fn follow_status(&self, asks_leader: bool) -> Answer<FollowStatus> {
        let local = self.clone();
        self.ask_node(RequestContext::internal(), move |_| async move {
            Ok(local.server().features.replicator().recent_status(asks_leader).await?)
        })
    }

    /// Writes the keys, leases, users and roles of one state to a snapshot file of etcd. The work ends if the future is dropped.
    pub fn snapshot(&self, context: RequestContext) -> Answer<Snapshot> {
        Box::pin(self.clone().write_snapshot(context))
    }

    async fn write_snapshot(self, context: RequestContext) -> Result<Snapshot, Error> {
        let process = self.0.process.as_ref();
        let directory =
            process.ok_or(Error::Unsupported("backups are made with `kv-client snapshot save`"))?.data_dir();
        // A client that is no operator must not wait in the queue.
        self.ask(context.clone(), |call| async move {
            call.repeat(|| call.service().check_exporter(call.origin())).await
        })
        .await?;

        let _turn = self.0.snapshot_turn.lock().await;
        let context = RequestContext { timeout: CATCH_UP_TIME_MAX, ..context };
        let export = self.ask_node(context, |call| async move {
            call.repeat(|| call.service().export(call.origin())).await
        });
        let export = export.await?;
        let revision = export.revision();

        let (sender, written) = oneshot::channel();
        self.0.runtime.spawn_thread("etcd snapshot", async move {
            let file = etcd_snapshot::write(export, &directory, &|| !sender.is_closed()).await;
            // The client may have disconnected.
            let _ = sender.send(file);
        });
        match written.await {
            Ok(Ok(file)) => Ok(Snapshot { file, revision }),
            Ok(Err(error)) => Err(Error::disk(format_args!("the snapshot was not written: {error}"))),
            Err(_) => Err(KvError::Draining.into()),
        }
    }
}
