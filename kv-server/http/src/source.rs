//! etcd as the source of a cluster that follows. This is a client: it serves no request, and does not know the node.
//!
//! The fence is etcd's alarm CORRUPT, under which all members refuse every change of keys and end no lease. It is raised
//! in the name of the standby, so lifting it leaves a real alarm in place.

mod agreement;
mod channel;
mod connection;
mod feed;
mod users;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_client::api::SourceConfig;
use kv_server_cluster::standby::source::{
    Access, Depth, Endpoints, Feed, Head, KeyPage, PAGE_KEYS_MAX, Pair, Presence, Reply, Source, SourceError,
};
use kv_server_machine::lease::SourceLease;
use kv_server_machine::record::KeyVersion;
use rpc_core::runtime::Runtime;

use self::channel::{Channel, Dialer, check_header};
use self::connection::Failure;
use self::feed::EtcdFeed;
use crate::etcd::call::short_id;
use crate::etcd::message::alarm_member::AlarmType;
use crate::etcd::message::alarm_request::AlarmAction;
use crate::etcd::message::{
    AlarmRequest, AlarmResponse, Empty, KeyValue, LeaseRequest, LeaseResponse, LeasesResponse,
    MemberListResponse, RangeRequest, RangeResponse,
};

/// Returns a client for etcd, which connects when it is first used. It keeps a snapshot in `folder` while it reads the users.
///
/// # Errors
/// Fails with a sentence if an endpoint, a certificate or a key is not valid.
pub fn etcd_source(
    runtime: &Runtime,
    config: &SourceConfig,
    pair: Pair,
    folder: PathBuf,
) -> Result<Arc<dyn Source>, String> {
    let dialer = Arc::new(Dialer::new(runtime.clone(), config)?);
    let channels = config.endpoints.iter().map(|url| Channel::new(Arc::clone(&dialer), url));
    Ok(Arc::new(Etcd {
        runtime: runtime.clone(),
        channels: channels.collect::<Result<_, _>>()?,
        dialer,
        endpoints: Endpoints::new(config.endpoints.clone()),
        pair,
        folder,
        page_count: AtomicUsize::new(PAGE_COUNT_FIRST),
    }))
}

struct Etcd {
    runtime: Runtime,
    dialer: Arc<Dialer>,
    channels: Vec<Channel>,
    endpoints: Endpoints,
    pair: Pair,
    folder: PathBuf,
    /// Number of keys that the next page is asked for. etcd has no limit in bytes.
    page_count: AtomicUsize,
}

impl Etcd {
    fn channel(&self, url: &str) -> &Channel {
        self.channels.iter().find(|channel| channel.url() == url).expect("each endpoint has a channel")
    }

    /// Makes requests at one member after the other, until one answers.
    async fn at_any<'a, T, F>(&'a self, requests: impl Fn(&'a Channel) -> F) -> Result<T, SourceError>
    where
        F: Future<Output = Result<T, SourceError>>,
    {
        self.endpoints.try_each(|url| requests(self.channel(url))).await
    }

    /// Reads linearizably. Afterwards, the member has applied all that was committed before.
    async fn head_at(&self, channel: &Channel) -> Result<Head, SourceError> {
        let answer: RangeResponse = channel.call(RANGE, &count_at(0)).await?;
        let header = check_header(self.pair, answer.header)?;
        Ok(Head {
            cluster: header.cluster_id.into(),
            revision: header.revision.unsigned_abs(),
            ..Head::default()
        })
    }

    async fn first_kept_at(&self, channel: &Channel, revision: u64) -> Result<u64, SourceError> {
        self.head_at(channel).await?;
        match channel
            .call::<RangeResponse>(RANGE, &count_at(revision.max(1)))
            .await
            .map_err(SourceError::from)
        {
            Err(SourceError::Compacted) => feed::compacted_revision(channel, revision.max(1)).await,
            answer => answer.map(|_| revision.max(1)),
        }
    }

    async fn keys_at(&self, channel: &Channel, revision: u64, from: &Bytes) -> Result<KeyPage, SourceError> {
        loop {
            let count = self.page_count.load(Ordering::Relaxed);
            let request = RangeRequest {
                key: from.max(&LEAST_KEY).clone(),
                range_end: LEAST_KEY,
                limit: count as i64,
                revision: revision.cast_signed(),
                ..RangeRequest::default()
            };
            let answer: RangeResponse = match channel.call_large(RANGE, &request).await {
                Err(Failure::TooLarge(size)) if count > 1 => {
                    self.page_count.store(fitting_count(count, size), Ordering::Relaxed);
                    continue;
                }
                answer => answer?,
            };
            check_header(self.pair, answer.header)?;
            if answer.more {
                let size = answer.kvs.iter().map(|key| key.key.len() + key.value.len()).sum();
                self.page_count.store(fitting_count(count, size), Ordering::Relaxed);
            }
            let next =
                answer.kvs.last().filter(|_| answer.more).map(|last| [&last.key, &[0][..]].concat().into());
            return Ok(KeyPage { keys: answer.kvs.into_iter().map(version_of).collect(), next });
        }
    }

    async fn lease_ids_at(&self, channel: &Channel) -> Result<Vec<u64>, SourceError> {
        // A member lists the leases that it knows.
        self.head_at(channel).await?;
        let answer: LeasesResponse = channel.call_large("etcdserverpb.Lease/LeaseLeases", &Empty {}).await?;
        check_header(self.pair, answer.header)?;
        Ok(answer.leases.iter().map(|lease| lease.id.cast_unsigned()).collect())
    }

    async fn lease_at(&self, channel: &Channel, id: u64) -> Result<Option<SourceLease>, SourceError> {
        let request = LeaseRequest { id: id.cast_signed(), keys: false };
        let answer: LeaseResponse = channel.call("etcdserverpb.Lease/LeaseTimeToLive", &request).await?;
        check_header(self.pair, answer.header)?;
        let ttl_ms = answer.granted_ttl.unsigned_abs().saturating_mul(1_000);
        Ok((answer.granted_ttl > 0).then_some(SourceLease { id, ttl_ms, outlives_keys: true }))
    }

    async fn members_at(&self, channel: &Channel) -> Result<Vec<String>, SourceError> {
        let answer: MemberListResponse = channel.call("etcdserverpb.Cluster/MemberList", &Empty {}).await?;
        check_header(self.pair, answer.header)?;
        Ok(answer.members.into_iter().flat_map(|member| member.client_urls).collect())
    }

    /// Returns whether the answer has the alarm of this standby.
    async fn alarm_at(&self, channel: &Channel, action: AlarmAction) -> Result<bool, SourceError> {
        // No other cluster may get the alarm.
        self.head_at(channel).await?;
        let member_id = short_id(self.pair.standby);
        let request = AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Corrupt.into() };
        let answer: AlarmResponse = channel.call("etcdserverpb.Maintenance/Alarm", &request).await?;
        Ok(answer.alarms.iter().any(|alarm| alarm.member_id == member_id && alarm.alarm == request.alarm))
    }
}

impl Source for Etcd {
    fn head(&self) -> Reply<'_, Head> {
        Box::pin(self.at_any(|channel| self.head_at(channel)))
    }

    fn first_kept(&self, revision: u64) -> Reply<'_, u64> {
        Box::pin(self.at_any(move |channel| self.first_kept_at(channel, revision)))
    }

    fn keys(&self, revision: u64, from: Bytes) -> Reply<'_, KeyPage> {
        Box::pin(async move { self.at_any(|channel| self.keys_at(channel, revision, &from)).await })
    }

    fn changes(&self, revision: u64) -> Box<dyn Feed + '_> {
        Box::new(EtcdFeed::new(self, revision))
    }

    fn lease_ids(&self) -> Reply<'_, Vec<u64>> {
        Box::pin(self.at_any(|channel| self.lease_ids_at(channel)))
    }

    fn leases(&self, ids: Vec<u64>) -> Reply<'_, Vec<SourceLease>> {
        Box::pin(async move {
            let asked = stream::iter(ids).map(|id| self.at_any(move |channel| self.lease_at(channel, id)));
            let found: Vec<Option<SourceLease>> = asked.buffered(LEASES_AT_ONCE).try_collect().await?;
            Ok(found.into_iter().flatten().collect())
        })
    }

    fn access_version(&self) -> Reply<'_, Option<u64>> {
        Box::pin(self.at_any(|channel| users::version(self, channel)))
    }

    fn access(&self) -> Reply<'_, Access> {
        Box::pin(self.at_any(|channel| users::read(self, channel)))
    }

    fn members(&self) -> Reply<'_, Vec<String>> {
        Box::pin(self.at_any(|channel| self.members_at(channel)))
    }

    fn disagreement(&self, depth: Depth) -> Reply<'_, Option<String>> {
        Box::pin(agreement::disagreement(self, depth))
    }

    fn set_fence(&self, is_raised: bool, _epoch: u64) -> Reply<'_, ()> {
        let action = if is_raised { AlarmAction::Activate } else { AlarmAction::Deactivate };
        Box::pin(async move { self.at_any(|channel| self.alarm_at(channel, action)).await.map(drop) })
    }

    fn is_fenced(&self) -> Reply<'_, bool> {
        Box::pin(self.at_any(|channel| self.alarm_at(channel, AlarmAction::Get)))
    }

    fn presence<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Presence> {
        Box::pin(async move {
            // A member can name an address that is no URL of TCP, such as a socket file.
            let Ok(channel) = Channel::new(Arc::clone(&self.dialer), endpoint) else {
                return Presence::Absent;
            };
            let runs = match channel.cluster_id().await {
                Ok(cluster) => self.pair.check(cluster.into()).is_ok(),
                Err(Failure::Absent(_)) => false,
                // A load balancer takes the connection and closes it, but so does a member that refuses our certificate.
                Err(Failure::Closed(_)) => channel.has_tls_server().await,
                Err(Failure::Silent) => return Presence::Silent,
                // A process without a quorum would confirm leases again.
                Err(Failure::Tls(_) | Failure::Status { .. } | Failure::TooLarge(_)) => true,
            };
            if runs { Presence::Running } else { Presence::Absent }
        })
    }
}

/// Returns the cheapest request at a revision; 0 is the present one.
fn count_at(revision: u64) -> RangeRequest {
    RangeRequest {
        key: LEAST_KEY,
        count_only: true,
        revision: revision.cast_signed(),
        ..RangeRequest::default()
    }
}

/// Returns the number of keys for the next page, after `count` of them had `size` bytes.
fn fitting_count(count: usize, size: usize) -> usize {
    (count * PAGE_SIZE / size.max(1)).clamp(1, (4 * count).min(PAGE_KEYS_MAX))
}

fn version_of(key: KeyValue) -> KeyVersion {
    KeyVersion {
        created: key.create_revision.unsigned_abs(),
        modified: key.mod_revision.unsigned_abs(),
        version: key.version.unsigned_abs(),
        lease: key.lease.cast_unsigned(),
        key: key.key,
        value: key.value,
    }
}

const RANGE: &str = "etcdserverpb.KV/Range";
/// First of all keys. As the end of a range, it means that there is none.
const LEAST_KEY: Bytes = Bytes::from_static(&[0]);
/// Size in bytes that a page should have.
const PAGE_SIZE: usize = 4 << 20;
const PAGE_COUNT_FIRST: usize = 16;
/// Number of leases that are asked for at the same time.
const LEASES_AT_ONCE: usize = 64;
