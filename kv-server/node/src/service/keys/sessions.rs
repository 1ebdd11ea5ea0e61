//! Sessions: they are opened and closed, settle the outcomes of their writes, and can be ended by operators.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_client_protocol::api::{
    CloseRequest, EndSessions, KvError, OpenRequest, Opened, ResolveRequest, Resolved, SESSIONS_MAX,
    SessionsEnded, Unknowable,
};
use raft_node::outcome::OpenOutcome;
use rpc_core::runtime::{Instant, Runtime};

use super::{KeysState, owners};
use crate::replica::{proposal, refusal};
use crate::service::admit::admitted::Admitted;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::{Running, Service};
use crate::types::Error;

// Clients show this limit to users.
const _: () = assert!(SESSIONS_MAX == raft_node::command::SESSIONS_MAX);

/// Number of sessions that are opened at the same time: enough to keep the log busy.
pub(crate) const OPENS_MAX: usize = 256;
/// Maximum number of sessions that are being closed. Further ones are left to expire.
const CLOSES_MAX: usize = 1_024;
/// Timeout for closing a session.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

impl Service {
    /// Opens a session, in one attempt.
    pub(crate) async fn open_session_for(
        &self,
        origin: Origin<'_>,
        request: OpenRequest,
    ) -> Result<Opened, Error> {
        let admitted = self.admit(origin, Operation::OpenSession).await?;
        let Admitted { running, deadline, .. } = admitted;
        let user = admitted.access.direct_user().map(str::to_owned);
        admitted
            .serve(open_session(&self.runtime, &self.keys, running, request, user.as_deref(), deadline))
            .await
    }

    /// Settles the outcome of a write, in one attempt.
    pub(crate) async fn resolve_for(
        &self,
        origin: Origin<'_>,
        request: ResolveRequest,
    ) -> Result<Resolved, Error> {
        let admitted = self.admit(origin, Operation::Resolve).await?;
        let Admitted { running, deadline, .. } = admitted;
        let owned = self.keys.owners.check_request(&admitted, request.session).await;
        let work = async {
            match owned {
                Ok(()) => Ok(resolve(running, request, deadline).await?),
                Err(Error::Store(KvError::SessionExpired)) => {
                    Ok(Resolved::Unknowable(Unknowable::SessionExpired))
                }
                Err(error) => Err(error),
            }
        };
        admitted.serve(work).await
    }
}

/// Opens a session. `user` is connected with its own key, and owns the session.
async fn open_session(
    runtime: &Runtime,
    keys: &KeysState,
    running: &Running,
    request: OpenRequest,
    user: Option<&str>,
    deadline: Instant,
) -> Result<Opened, KvError> {
    let cluster = running.cluster()?;
    let permit = runtime.timeout_at(deadline, keys.opens.acquire()).await;
    let busy = KvError::Busy { retry_after_ms: refusal::RETRY_AFTER_MS };
    let _permit = permit.ok().and_then(Result::ok).ok_or(busy)?;
    let (opened, lifetime) = match user {
        None => running.node.open_session_with_lifetime(request.nonce, deadline).await,
        Some(user) => {
            let table = running.node.sessions(0);
            // Their nonce has no room for a shorter lifetime, so that they leave the rest to others.
            if table.sessions * 2 > table.sessions_max {
                return Err(KvError::SessionsFull);
            }
            let opened = running.node.open_session(owners::nonce(user, request.nonce), deadline).await;
            (opened, Duration::from_millis(table.lifetime_ms))
        }
    };
    match opened {
        OpenOutcome::Opened { session } => {
            let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
            Ok(Opened { session, cluster, lifetime_ms, leader: running.other_leader() })
        }
        OpenOutcome::SessionsFull => Err(KvError::SessionsFull),
        OpenOutcome::Refused(refused) => Err(refusal::of(refused, &running.node)),
        OpenOutcome::Unknown => Err(KvError::Unknown),
    }
}

/// Answers immediately, and closes the session in the background, even if the caller has disconnected. A
/// session that cannot be closed expires.
pub(crate) async fn close_session(
    runtime: &Runtime,
    keys: &KeysState,
    running: &Running,
    request: CloseRequest,
) -> Result<(), KvError> {
    running.check_cluster(request.cluster)?;
    let closing = Arc::clone(&keys.closing);
    if closing.fetch_add(1, Ordering::Relaxed) >= CLOSES_MAX {
        closing.fetch_sub(1, Ordering::Relaxed);
        return Ok(());
    }
    let node = running.node.clone();
    let deadline = runtime.now() + CLOSE_TIME_MAX;
    runtime.spawn("session close", async move {
        let outcome = node.close_session(request.session, deadline).await;
        tracing::debug!(session = request.session, ?outcome, "session closed");
        closing.fetch_sub(1, Ordering::Relaxed);
    });
    Ok(())
}

async fn resolve(running: &Running, request: ResolveRequest, deadline: Instant) -> Result<Resolved, KvError> {
    match running.check_cluster(request.cluster) {
        Ok(()) => proposal::resolve(&running.node, request, deadline).await,
        Err(KvError::ForeignCluster { .. }) => Ok(Resolved::Unknowable(Unknowable::ForeignCluster)),
        Err(error) => Err(error),
    }
}

pub(in crate::service) async fn end(
    running: &Running,
    which: EndSessions,
    deadline: Instant,
) -> Result<SessionsEnded, KvError> {
    let node = &running.node;
    let ended = match which {
        EndSessions::One { session } => node.end_session(session, deadline).await,
        EndSessions::Unused { for_ms } => {
            node.end_unused_sessions(Duration::from_millis(for_ms), deadline).await
        }
    };
    ended.map_err(|error| refusal::of_read(error, node))
}
