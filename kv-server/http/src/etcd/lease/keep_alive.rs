//! Streams of renewals. A client sends those of all its leases on one stream, and does not wait for the answers. So the
//! stream passes on all that have arrived at once, and has several such batches on their way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt, stream};
use kv_client::api::KvError;
use kv_server_node::types::{Error, RENEWALS_MAX};

use super::seconds;
use crate::etcd::call::recent;
use crate::etcd::message::{LeaseRequest, LeaseResponse, ResponseHeader};
use crate::etcd::wire::exchange::Answers;
use crate::etcd::wire::fault::Fault;
use crate::etcd::wire::inbox::Inbox;
use crate::memory::budget::Charge;
use crate::request::gateway::Gateway;

/// Extends a lease for each request, and answers in the same order.
pub(crate) async fn keep_alive(
    gateway: &Arc<Gateway>,
    mut requests: Inbox<LeaseRequest>,
) -> Result<Answers<LeaseResponse>, Fault> {
    let first = requests.first(&gateway.runtime).await?;
    let mut renewals = Renewals {
        gateway: Arc::new(gateway.without_deadline()),
        charge: requests.empty_charge(),
        requests,
        arrived: vec![first.id],
        batches: FuturesOrdered::new(),
        answered: Batch::default(),
        open_count: 1,
        bad_request: None,
    };
    // Until the first answer, an error can still be told by the HTTP status.
    let first = renewals.next().await.transpose()?;
    let later =
        stream::unfold(renewals, |mut renewals| async move { Some((renewals.next().await?, renewals)) });
    Ok(Box::pin(stream::iter(first.map(Ok)).chain(later)))
}

/// Renewals of one stream. Each is in `arrived`, then in `batches`, and then in `answered`.
struct Renewals {
    gateway: Arc<Gateway>,
    requests: Inbox<LeaseRequest>,
    /// Ids of the leases.
    arrived: Vec<i64>,
    batches: FuturesOrdered<BoxFuture<'static, Batch>>,
    answered: Batch,
    /// Number of renewals in all three.
    open_count: usize,
    charge: Charge,
    /// Error of the last message, which is told after the answers to those before it.
    bad_request: Option<Fault>,
}

/// Answers to renewals that were sent to the node together.
#[derive(Default)]
struct Batch {
    header: Option<ResponseHeader>,
    renewed: VecDeque<Renewed>,
    /// Error of the renewal after these.
    fault: Option<Fault>,
}

struct Renewed {
    id: i64,
    /// `None` if the lease has ended.
    ttl_ms: Option<u64>,
}

impl Renewals {
    async fn next(&mut self) -> Option<Result<LeaseResponse, Fault>> {
        loop {
            if let Some(Renewed { id, ttl_ms }) = self.answered.renewed.pop_front() {
                self.open_count -= 1;
                let ttl = ttl_ms.map_or(0, seconds);
                return Some(Ok(LeaseResponse { header: self.answered.header, id, ttl, ..<_>::default() }));
            }
            if let Some(fault) = self.answered.fault.take() {
                // The renewals after it are not answered, so the stream ends.
                self.requests.close();
                self.arrived.clear();
                self.batches = FuturesOrdered::new();
                self.bad_request = None;
                return Some(Err(fault));
            }
            self.answered = Batch::default();
            while self.has_room()
                && let Some(request) = self.requests.next().now_or_never()
            {
                self.add(request);
            }
            if !self.arrived.is_empty() && self.batches.len() < BATCHES_MAX {
                let ids = std::mem::take(&mut self.arrived);
                self.batches.push_back(Box::pin(renew(Arc::clone(&self.gateway), ids)));
            }
            let has_room = self.has_room();
            tokio::select! {
                biased;
                Some(batch) = self.batches.next() => self.answered = batch,
                request = self.requests.next(), if has_room => self.add(request),
                else => return self.bad_request.take().map(Err),
            }
        }
    }

    /// Returns whether another request may be taken. Otherwise, it waits at its client.
    fn has_room(&mut self) -> bool {
        // The charge of the stream itself covers the first ones.
        let size = self.open_count / CHARGE_STEP * CHARGE_STEP * RENEWAL_COST;
        !self.requests.is_closed() && self.arrived.len() < RENEWALS_MAX && self.charge.resize(size).is_ok()
    }

    fn add(&mut self, request: Option<Result<LeaseRequest, Fault>>) {
        match request {
            Some(Ok(request)) => {
                self.arrived.push(request.id);
                self.open_count += 1;
            }
            Some(Err(fault)) => self.bad_request = Some(fault),
            None => {}
        }
    }
}

/// Extends leases. If the client may not extend one of them, those before it are extended and answered.
async fn renew(gateway: Arc<Gateway>, ids: Vec<i64>) -> Batch {
    let mut batch = Batch::default();
    let mut rest = &ids[..];
    let mut count = rest.len();
    while !rest.is_empty() {
        let (part, later) = rest.split_at(count.min(rest.len()));
        match gateway.node.renew(gateway.context(), part.iter().map(|id| id.cast_unsigned()).collect()).await
        {
            Ok(times) => {
                batch.renewed.extend(part.iter().zip(times).map(|(&id, ttl_ms)| Renewed { id, ttl_ms }));
                rest = later;
            }
            Err(error) if error.is_denial() && part.len() > 1 => count = part.len() / 2,
            // Another node would not be faster. Only one without a leader sends its client away.
            Err(error) if is_late(&error) && gateway.has_leader().await => gateway.runtime.sleep(PAUSE).await,
            Err(error) => {
                batch.fault = Some(fault_of(error));
                break;
            }
        }
    }
    match recent(&gateway).await {
        Ok(header) => Batch { header: Some(header), ..batch },
        Err(fault) => Batch { fault: Some(fault), ..Batch::default() },
    }
}

/// Returns whether a renewal has failed only because its time was over.
fn is_late(error: &Error) -> bool {
    use KvError::{Busy, Deadline, NoQuorum, NotLeader, Unknown};
    matches!(error, Error::Store(Busy { .. } | Deadline | NoQuorum | NotLeader { .. } | Unknown))
}

/// Returns the error that ends a stream. Repeating a renewal does no harm, so its client may try another node even if
/// the outcome is unknown.
fn fault_of(error: Error) -> Fault {
    if error.is_definite() { error.into() } else { Fault::no_leader() }
}

/// Maximum number of batches of one stream that are on their way.
const BATCHES_MAX: usize = 8;
/// Pause before a batch is sent again.
const PAUSE: Duration = Duration::from_millis(50);
/// Memory in bytes of an open renewal, with its copies in the node, and the number of them that are charged at once.
const RENEWAL_COST: usize = 64;
const CHARGE_STEP: usize = 32;
