//! Leases that are renewed in the background.
//!
//! The holder counts the time of a lease from before it first sent the last successful renewal. The cluster
//! counts it from a later moment, so the lease does not end before the holder's count does. The holder stops
//! relying on the lease after two thirds of the time to live. The last third is for the end of its work, and
//! for clocks that run at different rates.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{BootTime, Runtime, Task};
use tokio::select;
use tokio::sync::Notify;

use crate::api::{Consistency, LeasesRequest, Operation, RenewRequest, Transaction};
use crate::client::Client;
use crate::client::store::{CommitOptions, Settled};
use crate::outcome::{Refusal, WriteError};

/// Lease that is renewed in the background every third of its time to live.
///
/// If it is dropped, the renewals stop, and the lease ends by time. [`KeptLease::revoke`] ends it
/// immediately.
#[derive(Debug)]
pub struct KeptLease {
    client: Client,
    lease: u64,
    shared: Arc<Shared>,
    renewals: Task<()>,
    /// Task of [`KeptLease::lose_when`].
    watch: Option<Task<()>>,
}

impl Client {
    /// Grants a lease, and renews it in the background. Keys belong to it if they are put with
    /// [`Attach::To`](crate::api::Attach::To). They are removed when it ends.
    ///
    /// # Errors
    /// Fails if the lease is not known to be granted. If it was granted, it has no keys and ends by time.
    ///
    /// ```no_run
    /// # async fn register(client: kv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// use kv_client::api::{Attach, Operation, Transaction};
    ///
    /// let lease = client.grant(Duration::from_secs(30)).await?;
    /// let register = Operation::put_with("workers/7", "ready", Attach::To(lease.id()));
    /// client.commit(Transaction::default().then(register)).await.committed()?;
    /// lease.lost().await; // The key exists at least until now.
    /// # Ok(())
    /// # }
    /// ```
    pub async fn grant(&self, ttl: Duration) -> Result<KeptLease, WriteError> {
        let begun = self.runtime().boot_time();
        let grant_ms = Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        let grant = Transaction { grant_ms, ..Transaction::default() };
        let Settled { outcome, token, .. } =
            self.commit_in_cluster(&grant, &CommitOptions::default()).await?;
        // An answer without the lease is malformed, and so proves nothing.
        let lease = outcome.committed()?.lease.ok_or(WriteError::Unknown(token))?;
        Ok(KeptLease::start(self, RenewRequest { cluster: token.cluster, lease }, ttl, begun))
    }

    /// Renews an existing lease now, and then in the background. Returns `None` if the lease has ended.
    ///
    /// # Errors
    /// Fails if no node answered in time. The lease may have been renewed once all the same.
    pub async fn keep(&self, lease: u64) -> Result<Option<KeptLease>, Refusal> {
        let consistency = Consistency::Linearizable;
        let request = LeasesRequest { from: lease, limit: 1, keys: false, consistency };
        let cluster = self.leases(request).await?.at.cluster.unwrap_or_default();
        let begun = self.runtime().boot_time();
        let request = RenewRequest { cluster, lease };
        let ttl = self.renew(request).await?.ttl_ms.map(Duration::from_millis);
        Ok(ttl.map(|ttl| KeptLease::start(self, request, ttl, begun)))
    }
}

impl KeptLease {
    /// Starts the renewals of a lease that was granted or renewed by a request that began at `begun`.
    fn start(client: &Client, request: RenewRequest, ttl: Duration, begun: BootTime) -> Self {
        let countdown = Mutex::new(Countdown { ttl, renewed: begun, is_lost: false });
        let shared = Arc::new(Shared { countdown, answered: Notify::new() });
        let renewals = renew(client.clone(), request, Arc::clone(&shared));
        let renewals = client.runtime().spawn("lease renewals", renewals);
        Self { client: client.clone(), lease: request.lease, shared, renewals, watch: None }
    }

    /// Makes the lease count as ended as soon as `gone` completes, because what it was kept for has ended.
    pub(crate) fn lose_when(&mut self, gone: impl Future<Output = ()> + Send + 'static) {
        assert!(self.watch.is_none(), "a lease belongs to one lock");
        let shared = Arc::clone(&self.shared);
        let runtime = self.client.runtime().clone();
        self.watch = Some(self.client.runtime().spawn("watch of a held key", async move {
            select! {
                biased;
                () = gone => {
                    shared.countdown().end();
                    shared.answered.notify_waiters();
                }
                () = shared.lost(&runtime) => {}
            }
        }));
    }

    /// Returns the id of the lease.
    pub fn id(&self) -> u64 {
        self.lease
    }

    /// Returns the time to live, which each renewal restores; zero after the cluster has ended the lease.
    pub fn ttl(&self) -> Duration {
        self.shared.countdown().ttl
    }

    /// Returns the time in which the lease certainly does not end, unless it is revoked.
    pub fn left(&self) -> Duration {
        self.shared.countdown().left(self.client.runtime().boot_time())
    }

    /// Returns whether the holder must stop relying on the lease. This never changes back.
    pub fn is_lost(&self) -> bool {
        self.shared.countdown().is_lost(self.client.runtime().boot_time())
    }

    /// Waits until the holder must stop relying on the lease: a renewal was answered that the lease has
    /// ended, or none has succeeded for two thirds of its time to live. Its keys may still exist for the last
    /// third ([`KeptLease::left`]). The lease of a lock or an election also counts as ended once its key is deleted.
    pub async fn lost(&self) {
        self.shared.lost(self.client.runtime()).await;
    }

    /// Ends the lease, and removes its keys. It is not an error if the lease has ended before.
    ///
    /// # Errors
    /// Fails if this is not known to be done. The lease then ends by time.
    pub async fn revoke(self) -> Result<(), WriteError> {
        self.revocation().await
    }

    /// As [`KeptLease::revoke`], for a task that may outlive this value.
    pub(crate) fn revocation(&self) -> impl Future<Output = Result<(), WriteError>> + Send + use<> {
        let (client, lease) = (self.client.clone(), self.lease);
        async move {
            let revoke = Transaction::default().then(Operation::Revoke { lease });
            client.commit(revoke).await.committed().map(drop)
        }
    }
}

impl Drop for KeptLease {
    fn drop(&mut self) {
        self.renewals.abort();
        if let Some(watch) = &self.watch {
            watch.abort();
        }
    }
}

/// Renews a lease until it is lost.
async fn renew(client: Client, request: RenewRequest, shared: Arc<Shared>) {
    let runtime = client.runtime();
    // If timers are late, each step of a renewal may be as late. It then begins earlier, and has more time.
    let mut margin = Duration::ZERO;
    loop {
        let (ttl, last) = {
            let countdown = shared.countdown();
            (countdown.ttl, countdown.renewed)
        };
        let begun = runtime.boot_time();
        let age = begun.since(last);
        if age >= trusted(ttl) {
            return;
        }
        if age + margin >= ttl / 3 {
            let timeout = client.timeout().saturating_add(margin).min(trusted(ttl) - age);
            match client.with_timeout(timeout).renew(request).await {
                Ok(answer) => {
                    let now = runtime.boot_time();
                    shared.countdown().answered(now, begun, answer.ttl_ms);
                    shared.answered.notify_waiters();
                }
                Err(refusal) if refusal.is_denial() => {
                    tracing::warn!(lease = format_args!("{:x}", request.lease), %refusal, "the lease is no longer renewed");
                    return;
                }
                Err(_) => {}
            }
        }

        let asleep = runtime.now();
        runtime.sleep(pause(ttl)).await;
        margin = (runtime.now() - asleep).saturating_sub(pause(ttl)) * RENEWAL_STEPS;
    }
}

/// State that the holder of a lease shares with the task that renews it.
#[derive(Debug)]
struct Shared {
    countdown: Mutex<Countdown>,
    /// Notified after each answer to a renewal.
    answered: Notify,
}

impl Shared {
    async fn lost(&self, runtime: &Runtime) {
        loop {
            // Created before the check, so that no later answer is missed.
            let answered = self.answered.notified();
            if self.countdown().is_lost(runtime.boot_time()) {
                return;
            }
            // A timer may stop while the machine is suspended, so the clock is read again and again.
            let ttl = self.countdown().ttl;
            let _ = runtime.timeout(pause(ttl), answered).await;
        }
    }

    fn countdown(&self) -> MutexGuard<'_, Countdown> {
        self.countdown.lock()
    }
}

/// Time of a lease, as its holder counts it.
#[derive(Debug)]
struct Countdown {
    /// Time to live; zero after the cluster has ended the lease.
    ttl: Duration,
    /// Time before the last successful renewal was first sent.
    renewed: BootTime,
    /// The holder may know already that the lease is lost, so a late answer does not change it.
    is_lost: bool,
}

impl Countdown {
    fn is_lost(&mut self, now: BootTime) -> bool {
        self.is_lost |= now.since(self.renewed) >= trusted(self.ttl);
        self.is_lost
    }

    fn left(&self, now: BootTime) -> Duration {
        self.ttl.saturating_sub(now.since(self.renewed))
    }

    fn end(&mut self) {
        self.ttl = Duration::ZERO;
        self.is_lost = true;
    }

    /// Records the answer to a renewal that began at `begun`: the time to live, or `None` if the lease has
    /// ended.
    fn answered(&mut self, now: BootTime, begun: BootTime, ttl_ms: Option<u64>) {
        match ttl_ms {
            None => self.end(),
            Some(_) if self.is_lost(now) => {}
            Some(ttl_ms) => (self.ttl, self.renewed) = (Duration::from_millis(ttl_ms), begun),
        }
    }
}

/// Returns the time after a renewal in which the holder relies on the lease.
fn trusted(ttl: Duration) -> Duration {
    ttl * 2 / 3
}

/// Returns the interval at which the clock is read.
fn pause(ttl: Duration) -> Duration {
    (ttl / 12).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Steps of a renewal: connecting and asking, each with its answer.
const RENEWAL_STEPS: u32 = 4;
/// Minimum interval at which the clock is read.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Maximum interval at which the clock is read, and maximum delay with which a suspension is noticed.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(30);

    fn at(ms: u64) -> BootTime {
        BootTime::new(Duration::from_millis(ms))
    }

    fn countdown() -> Countdown {
        Countdown { ttl: TTL, renewed: at(0), is_lost: false }
    }

    #[test]
    fn a_lease_is_lost_after_two_thirds_of_its_time() {
        let mut countdown = countdown();
        assert!(!countdown.is_lost(at(19_999)));
        assert!(countdown.is_lost(at(20_000)));
        assert_eq!(countdown.left(at(20_000)), Duration::from_secs(10));
        assert_eq!(countdown.left(at(31_000)), Duration::ZERO);
    }

    #[test]
    fn a_renewal_counts_from_before_it_was_sent() {
        let mut countdown = countdown();
        countdown.answered(at(14_000), at(10_000), Some(30_000));
        assert!(!countdown.is_lost(at(29_999)));
        assert!(countdown.is_lost(at(30_000)));
    }

    #[test]
    fn an_answer_that_comes_too_late_changes_nothing() {
        let mut countdown = countdown();
        countdown.answered(at(20_000), at(19_000), Some(30_000));
        assert!(countdown.is_lost(at(20_000)), "the holder may have stopped already");
        assert_eq!(countdown.left(at(20_000)), Duration::from_secs(10));
    }

    #[test]
    fn a_lease_that_has_ended_is_lost_at_once() {
        let mut countdown = countdown();
        countdown.answered(at(10_001), at(10_000), None);
        assert!(countdown.is_lost(at(10_001)));
        assert_eq!(countdown.left(at(10_001)), Duration::ZERO);
    }
}
