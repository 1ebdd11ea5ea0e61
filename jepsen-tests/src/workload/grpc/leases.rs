//! Client that puts several keys on each of its leases. It renews some on one stream, revokes some, and leaves the
//! others to their end.

use std::time::Duration;

use bytes::Bytes;
use kv_http::testing::message::{
    LeaseGrantRequest, LeaseRequest, LeaseResponse, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use super::caller::Caller;
use super::client::Stream;
use super::generator;
use crate::checker::etcd::{Call, Outcome, Refusal, Request};
use crate::checker::leasing::{Leased, Sight};

/// Lease with the plan of its holder. Times are those of the history.
struct Lease {
    id: i64,
    /// Observations of its first key, which is never written again.
    leased: Leased,
    /// Time between two renewals; `None` if the lease is never renewed.
    interval: Option<u64>,
    /// Time at which the holder stops renewing it.
    end: u64,
    /// The holder revokes the lease at that time.
    is_revoked: bool,
}

struct Holder {
    caller: Caller,
    /// Leases that were not yet seen to have ended.
    leases: Vec<Lease>,
    granted_count: u64,
    renewals: Option<Stream>,
}

pub(super) async fn run(caller: Caller) {
    let mut holder = Holder { caller, leases: Vec::new(), granted_count: 0, renewals: None };
    let mut grant_at = 0;
    while !holder.caller.worker.is_over() {
        holder.renew().await;
        if holder.now() >= grant_at {
            grant_at = holder.now() + GRANT_INTERVAL;
            holder.grant().await;
        } else if holder.caller.worker.random.below(4) == 0 {
            holder.change_key().await;
        }
        holder.look().await;
        holder.retire().await;
        holder.caller.worker.rest().await;
    }
    let Holder { caller, leases, .. } = holder;
    caller.worker.recorder.observe(|observed| observed.leased.extend(leases.into_iter().map(|it| it.leased)));
    caller.finish().await;
}

impl Holder {
    /// Puts keys on a new lease, if that is answered.
    async fn grant(&mut self) {
        self.granted_count += 1;
        let is_renewed = !self.granted_count.is_multiple_of(3);
        let node = self.caller.any_node();
        let ttl = self.caller.worker.random.between(2, if is_renewed { 3 } else { 5 }).cast_signed();
        let call = self.now();
        let request = LeaseGrantRequest { ttl, id: 0 };
        let answer = self.caller.ports.call(node, "Lease/LeaseGrant", &request, TIMEOUT).await;
        let Ok(LeaseResponse { id, ttl, .. }) = answer else { return };
        let ttl = ttl.cast_unsigned() * SECOND;
        let key = format!("{}{FOLDER}{}", self.caller.shared.prefix, self.granted_count);
        let mut leased = Leased { key, ttl, granted: self.now(), extended: vec![call], ..Leased::default() };

        let put = |suffix: &str| {
            let key = format!("{}{suffix}", leased.key).into();
            generator::put(PutRequest { key, lease: id, ..PutRequest::default() })
        };
        let success = ["", "/a", "/b"].map(put).into();
        let Call { outcome, call, ret, .. } =
            self.perform(generator::txn(TxnRequest { success, ..TxnRequest::default() })).await;
        match outcome {
            Outcome::Answered { .. } => {}
            Outcome::Refused(Refusal::LeaseNotFound) => leased.see(Sight { call, ret, exists: false }),
            _ => return,
        }
        let random = &mut self.caller.worker.random;
        let interval = is_renewed.then(|| random.between(ttl / 5, ttl / 2));
        let end = leased.granted + random.between(ttl / 2, RENEWED_TIME_MAX);
        self.leases.push(Lease { id, leased, interval, end, is_revoked: random.below(3) == 0 });
    }

    /// Writes a further key of a lease: it keeps that lease, moves to another one, or leaves it.
    async fn change_key(&mut self) {
        let random = &mut self.caller.worker.random;
        let (Some(owner), Some(other)) = (random.pick(&self.leases), random.pick(&self.leases)) else {
            return;
        };
        let key = format!("{}/a", owner.leased.key).into();
        let value = Bytes::from(self.caller.worker.recorder.process().to_string());
        let put = PutRequest { key, prev_kv: true, ..PutRequest::default() };
        let put = match random.below(4) {
            0 => PutRequest { value, ..put },
            1 => PutRequest { value, ignore_lease: true, ..put },
            2 => PutRequest { value, lease: other.id, ..put },
            _ => PutRequest { ignore_value: true, lease: other.id, ..put },
        };
        self.perform(generator::put(put)).await;
    }

    /// Sends all renewals that are due, and then reads their answers. After a failure, another node gets the next ones.
    async fn renew(&mut self) {
        let call = self.now();
        let is_due = |lease: &Lease| {
            let extended = lease.leased.extended.last().copied().unwrap_or_default();
            call < lease.end && lease.interval.is_some_and(|interval| call >= extended + interval)
        };
        if !self.leases.iter().any(is_due) {
            return;
        }
        let node = self.caller.any_node();
        let stream = match self.renewals.take() {
            Some(stream) => Ok(stream),
            None => self.caller.ports.open(node, "Lease/LeaseKeepAlive", &[]).await,
        };
        let Ok(mut stream) = stream else { return };
        let mut due: Vec<&mut Lease> = self.leases.iter_mut().filter(|lease| is_due(lease)).collect();
        for lease in &mut due {
            lease.leased.is_renewed = true;
            stream.send(&LeaseRequest { id: lease.id, keys: false });
        }
        let recorder = &self.caller.worker.recorder;
        while !due.is_empty() {
            let Ok(Ok(answer)) = recorder.clock().timeout(TIMEOUT, stream.next::<LeaseResponse>()).await
            else {
                return;
            };
            recorder.clock().trace(|| format!("grpc lease {} is renewed for {} s", answer.id, answer.ttl));
            let Some(index) = due.iter().position(|lease| lease.id == answer.id) else {
                return recorder.contradiction(format!("lease {} is renewed without a request", answer.id));
            };
            let leased = &mut due.remove(index).leased;
            if answer.ttl > 0 {
                leased.extended.push(call);
            } else {
                leased.see(Sight { call, ret: recorder.now(), exists: false });
            }
        }
        self.renewals = Some(stream);
    }

    /// Reads the keys of all leases at once.
    async fn look(&mut self) {
        let (key, range_end) = self.caller.shared.folder(FOLDER);
        let range = RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() };
        let Call { outcome, call, ret, .. } = self.perform(generator::range(range)).await;
        let Outcome::Answered { response, .. } = outcome else { return };
        let kvs = response.response_range.unwrap_or_default().kvs;
        for Lease { leased, .. } in &mut self.leases {
            let exists = kvs.iter().any(|kv| kv.key == leased.key);
            leased.see(Sight { call, ret, exists });
        }
    }

    /// Hands the leases to the checker that have ended or are to be revoked, and revokes the latter.
    async fn retire(&mut self) {
        let now = self.now();
        let is_done = |lease: &mut Lease| lease.leased.is_over() || lease.is_revoked && now >= lease.end;
        let done: Vec<Lease> = self.leases.extract_if(.., is_done).collect();
        for Lease { id, leased, is_revoked, .. } in done {
            self.caller.worker.recorder.observe(|observed| observed.leased.push(leased));
            if is_revoked {
                let (node, call) = (self.caller.any_node(), self.now());
                self.caller.perform(node, Request::Revoke(id), call, TIMEOUT).await;
            }
        }
    }

    async fn perform(&mut self, op: RequestOp) -> Call {
        let (node, call) = (self.caller.any_node(), self.now());
        self.caller.perform(node, Request::Keys(Box::new(op)), call, TIMEOUT).await
    }

    fn now(&self) -> u64 {
        self.caller.worker.recorder.now()
    }
}

/// Prefix of the keys on leases.
pub(super) const FOLDER: &str = "lease/";
/// Deadline of all calls. It is short, so that a silent node does not delay the next renewals for long.
const TIMEOUT: Duration = Duration::from_millis(500);
const SECOND: u64 = 1_000_000_000;
/// Time between two new leases.
const GRANT_INTERVAL: u64 = SECOND;
/// Maximum time for which a lease is renewed.
const RENEWED_TIME_MAX: u64 = 9 * SECOND;
