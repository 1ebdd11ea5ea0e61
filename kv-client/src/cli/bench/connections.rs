//! Connections, each with a socket, a client and sessions.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::{StreamExt as _, stream};
use kv_client::Client;
use kv_client::api::{Consistency, KeyRange};
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;

use super::run::Run;
use crate::cli::common::context::Context;
use crate::cli::common::read;

/// Connections of a run. The first one is that of the command itself.
pub(super) struct Connections {
    first: Client,
    others: Vec<(Client, Peer)>,
}

impl Connections {
    /// Opens the sockets, without sending anything. Fails if there cannot be so many.
    pub(super) fn open(context: &Context, count: u32) -> anyhow::Result<Self> {
        let mut others = Vec::new();
        for opened in 1..count {
            let connection = context.connect().map_err(|error| {
                let advice = match error.raw_os_error() {
                    Some(TOO_MANY_FILES) => format!("; `ulimit -n {}` allows them", count + OTHER_FILES),
                    _ => String::new(),
                };
                anyhow!("cannot open {count} UDP sockets, only {opened}: {error}{advice}")
            })?;
            others.push(connection);
        }
        Ok(Self { first: context.client.clone(), others })
    }

    pub(super) fn count(&self) -> usize {
        self.others.len() + 1
    }

    /// Returns the client of connection `number`, counted from 0. Higher numbers start again at the first
    /// connection.
    pub(super) fn client(&self, number: usize) -> &Client {
        match number % self.count() {
            0 => &self.first,
            other => &self.others[other - 1].0,
        }
    }

    /// Keeps the connections from number `busy` on open. They have nothing else to do, so they send a request
    /// from time to time.
    pub(super) fn keep_open(&self, run: &Arc<Run>, busy: u32) {
        for number in busy as usize..self.count() {
            let (run, client) = (Arc::clone(run), self.client(number).clone());
            run.runtime.clone().spawn("bench idle connection", async move {
                while run.pause_until(run.runtime.now() + IDLE_TIME).await {
                    let keys = KeyRange { from: "bench/".into(), to: Some("bench/".into()) };
                    // Only sending the request matters, not its answer.
                    let _ = read::revision(&client, keys, Consistency::Stale).await;
                }
            });
        }
    }

    /// Closes sessions and connections, so that the nodes do not keep them until they expire.
    pub(super) async fn close(self, runtime: &Runtime) {
        let closed =
            stream::iter(self.others).for_each_concurrent(CLOSED_AT_ONCE, |(client, peer)| async move {
                client.close(GOODBYE).await;
                peer.close().await;
            });
        // The remaining sessions expire.
        let _ = runtime.timeout(CLOSING, closed).await;
    }
}

/// Error EMFILE, which has the same number on all Unix systems.
const TOO_MANY_FILES: i32 = 24;
/// Upper bound of the files that a process has open besides its sockets.
const OTHER_FILES: u32 = 100;
/// Time after which an idle connection sends a request. It must be less than the 10 s after which the
/// connection would be closed.
const IDLE_TIME: Duration = Duration::from_secs(8);
const CLOSED_AT_ONCE: usize = 64;
/// Timeout for closing the sessions of one connection.
const GOODBYE: Duration = Duration::from_secs(1);
/// Timeout for closing all connections.
const CLOSING: Duration = Duration::from_secs(5);
