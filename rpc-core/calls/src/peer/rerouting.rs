//! Connects the rule in [`paths`](super::paths) with the endpoint, the sockets and the callers.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rpc_core_runtime::{Instant, Runtime};
use rpc_core_transport::endpoint::{ConnId, PathNews};

use super::Inner;
use super::path_error::PathError;
use super::paths::Step;
use super::sockets::{Examination, Sockets};
use super::state::State;

impl State {
    /// Handles the endpoint's news about paths, and appends the work that follows from it.
    #[inline]
    pub(super) fn watch_paths(&mut self, now: Instant, steps: &mut Vec<Step>) {
        while let Some(notice) = self.endpoint.poll_notice() {
            if notice.news == PathNews::BatchesLost && self.batch_reports.is_due(now) {
                tracing::info!(
                    peer = %notice.remote,
                    "batches of datagrams (GSO) are lost while single ones arrive, so batching is now off for this path"
                );
            }
            if let Some((address, _)) = self.outgoing.iter().find(|(_, conn)| **conn == notice.conn) {
                self.paths.on_news(now, *address, notice.conn, notice.news, steps);
            }
        }
        if self.paths.timeout().is_some_and(|timeout| timeout <= now) {
            let is_connected = |address| self.endpoint.connections().any(|(_, info)| info.remote == address);
            self.paths.sweep(now, is_connected, steps);
        }
    }

    /// Returns `back`, a connection that the peer at `address` has opened, if calls must take that one now.
    pub(super) fn return_path(&mut self, now: Instant, address: SocketAddr, back: ConnId) -> Option<ConnId> {
        if !self.paths.has_outage(address) || !self.endpoint.takes_calls(back) {
            return None;
        }
        let info = self.endpoint.connection(back)?;
        let bypass = self.paths.bypass(now, address, &info)?;
        if bypass.is_new {
            tracing::info!(%address, from = %info.remote, "no answer at this address, so calls now use the connection that the peer opened");
            self.announce_return_path(address, info.remote);
            self.give_up_unless_with(now, address, info.client_id);
        }
        if bypass.is_retry_due {
            self.outgoing_to(address, now);
        }
        Some(back)
    }

    pub(super) fn announce_return_path(&self, address: SocketAddr, other: SocketAddr) {
        if let Some(hook) = &self.on_return_path {
            hook(address, other);
        }
    }

    /// Ends the connection to `address`, unless it leads to the process `client_id`. Its calls would wait until their deadlines
    /// for a process that is gone, or for a setup.
    fn give_up_unless_with(&mut self, now: Instant, address: SocketAddr, client_id: u128) {
        let Some(&conn) = self.outgoing.get(&address) else { return };
        if self.endpoint.connection(conn).is_some_and(|info| info.client_id != client_id) {
            self.outgoing.remove(&address);
            self.endpoint.abandon(now, conn);
        }
    }

    /// Handles a send that has failed.
    pub(super) fn on_send_error(&mut self, now: Instant, destination: SocketAddr, error: &io::Error) {
        self.endpoint.count_failed_send();
        let error = PathError::of_send(error);
        if self.outgoing.contains_key(&destination) {
            // The callers are told.
            tracing::trace!(%destination, %error, "datagram not sent");
            self.paths.on_error(now, destination, error);
        } else if self.send_reports.is_due(now) {
            tracing::warn!("cannot answer the caller at {destination}: {error}");
        }
    }
}

/// Does a step that needs the sockets.
pub(super) fn perform(inner: &Arc<Inner>, sockets: &mut Sockets, step: Step) {
    match step {
        Step::Examine(address) => {
            if let Some(probe) = sockets.examine(address) {
                let examination = examine(Arc::downgrade(inner), inner.runtime.clone(), address, probe);
                inner.runtime.spawn("examine a path", examination);
            }
        }
        Step::ChangePort(address, conn) => {
            if sockets.change_port(address) {
                inner.lock().endpoint.on_moved(inner.runtime.now(), conn);
            }
        }
        Step::ClosePort(address) => sockets.close_port(address),
    }
}

/// Sends probes to a silent address until one is refused, the peer answers, or their time is over.
async fn examine(peer: Weak<Inner>, runtime: Runtime, address: SocketAddr, probe: Arc<Examination>) {
    for _ in 0..PROBE_COUNT {
        {
            let Some(inner) = peer.upgrade() else { return };
            let mut state = inner.lock();
            let now = runtime.now();
            // A probe would only repeat the error of a send.
            let is_explained = state.paths.error(now, address).is_some_and(|error| !error.is_of_probe());
            if state.ended || is_explained || !state.paths.has_outage(address) {
                return;
            }
            probe.send();
            if let Some(error) = probe.take_error() {
                return state.paths.on_error(now, address, PathError::of_probe(&error));
            }
        }
        runtime.sleep(PROBE_INTERVAL).await;
    }
}

/// Together, they outlast the three seconds that a machine looks for a neighbour before it reports it as unreachable.
const PROBE_COUNT: u32 = 17;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
