//! Another cluster of this store as a source. Its standby asks over UDP (`wire`), and any of its nodes answers (`serve`).

mod serve;
mod wire;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kv_client_protocol::api::{Credentials, Denial, SourceConfig};
use kv_server_machine::lease::SourceLease;
use kv_server_machine::record::Record;
use raft_node::resolver::KnownAddresses;
use rpc_core::peer::Peer;
use rpc_core::rpc::{CallError, Code};
use rpc_core::runtime::Runtime;

pub(crate) use self::serve::serve;
use self::wire::FollowedClient;
pub(crate) use self::wire::{Answer, Followed, Question, followed_services};
use crate::backup::changes::ChangeCursor;
use crate::standby::source::{
    Access, Changes, Depth, Endpoints, Feed, Head, KeyPage, Pair, Presence, Reply, Source, SourceError,
};

/// Client for a cluster of this store.
pub(super) struct ClusterSource {
    runtime: Runtime,
    peer: Peer,
    /// The peer is closed with this client.
    owns_peer: bool,
    addresses: Arc<dyn KnownAddresses>,
    endpoints: Endpoints,
    /// Needed by a source that has users but no key.
    login: Option<Credentials>,
    pair: Pair,
}

impl ClusterSource {
    /// Creates a client that sends through `own_peer`, or else through the peer of its node.
    pub(super) fn new(
        runtime: &Runtime,
        node_peer: &Peer,
        own_peer: Option<Peer>,
        addresses: Arc<dyn KnownAddresses>,
        config: &SourceConfig,
        pair: Pair,
    ) -> Self {
        Self {
            runtime: runtime.clone(),
            owns_peer: own_peer.is_some(),
            peer: own_peer.unwrap_or_else(|| node_peer.clone()),
            addresses,
            endpoints: Endpoints::new(config.endpoints.clone()),
            login: config
                .user
                .clone()
                .zip(config.password.clone())
                .map(|(name, password)| Credentials { name, password }),
            pair,
        }
    }

    async fn ask(&self, question: Question) -> Result<Answer, SourceError> {
        self.endpoints.try_each(|endpoint| self.ask_at(endpoint, question.clone())).await
    }

    /// Asks for changes. The answer may take long on a slow link, so the node is asked meanwhile whether it still runs.
    async fn ask_changes_at(&self, endpoint: &str, cursor: ChangeCursor) -> Result<Answer, SourceError> {
        let gone = async {
            loop {
                self.runtime.sleep(ALIVE_INTERVAL).await;
                if let Err(error) = self.ask_at(endpoint, Question::Alive).await {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            answer = self.ask_at(endpoint, Question::Changes(cursor)) => answer,
            error = gone => Err(error),
        }
    }

    async fn ask_at(&self, endpoint: &str, question: Question) -> Result<Answer, SourceError> {
        let address = self.address_of(endpoint).await?;
        let timeout = if question.has_large_answer() { LARGE_TIMEOUT } else { TIMEOUT };
        let node = FollowedClient::new(self.peer.remote(address));
        let mut call = node.ask(self.pair, question);
        if let Some(login) = &self.login {
            call = login.add_to(call);
        }

        match call.timeout(timeout).once().await {
            Ok(answer) => Ok(answer),
            Err(CallError::Method(error)) => Err(error),
            Err(CallError::Rpc(error)) => {
                self.addresses.unanswered(endpoint, address);
                Err(SourceError::Unavailable(match error.code {
                    Code::Timeout | Code::ConnectionLost => NO_ANSWER.to_owned(),
                    _ => format!("{NO_ANSWER} ({})", error.message),
                }))
            }
        }
    }

    async fn address_of(&self, endpoint: &str) -> Result<SocketAddr, SourceError> {
        if self.addresses.resolve(endpoint).is_none() {
            let _ = self.runtime.timeout(TIMEOUT, self.addresses.renew(endpoint)).await;
        }
        let unknown = || SourceError::Unavailable(format!("{NO_ANSWER} (the name has no address)"));
        self.addresses.resolve(endpoint).ok_or_else(unknown)
    }
}

impl Drop for ClusterSource {
    fn drop(&mut self) {
        if self.owns_peer {
            let peer = self.peer.clone();
            self.runtime.spawn("source close", async move { peer.close().await });
        }
    }
}

impl Source for ClusterSource {
    fn head(&self) -> Reply<'_, Head> {
        Box::pin(async {
            let Answer::Head(head) = self.ask(Question::Head).await? else { return Err(unexpected()) };
            Ok(head)
        })
    }

    fn first_kept(&self, revision: u64) -> Reply<'_, u64> {
        Box::pin(async move { self.ask(Question::FirstKept(revision)).await?.number() })
    }

    fn keys(&self, revision: u64, from: Bytes) -> Reply<'_, KeyPage> {
        Box::pin(async move {
            let Answer::Keys { records, next } = self.ask(Question::Keys { revision, from }).await? else {
                return Err(unexpected());
            };
            let key = |record| if let Record::Key(key) = record { Ok(key) } else { Err(unexpected()) };
            Ok(KeyPage { keys: decode(records)?.into_iter().map(key).collect::<Result<_, _>>()?, next })
        })
    }

    fn changes(&self, revision: u64) -> Box<dyn Feed + '_> {
        Box::new(ClusterFeed {
            source: self,
            next: ChangeCursor { revision, skipped: 0 },
            is_overlapping: true,
        })
    }

    fn lease_ids(&self) -> Reply<'_, Vec<u64>> {
        Box::pin(async {
            let mut ids = Vec::new();
            let mut from = Some(0);
            while let Some(first) = from {
                let page = self.ask(Question::LeasesFrom(first)).await?.leases()?;
                from = page.last().and_then(|last| last.id.checked_add(1));
                ids.extend(page.iter().map(|lease| lease.id));
            }
            Ok(ids)
        })
    }

    fn leases(&self, ids: Vec<u64>) -> Reply<'_, Vec<SourceLease>> {
        Box::pin(async { self.ask(Question::Leases(ids)).await?.leases() })
    }

    fn access_version(&self) -> Reply<'_, Option<u64>> {
        Box::pin(async { self.ask(Question::AccessVersion).await?.number().map(Some) })
    }

    fn access(&self) -> Reply<'_, Access> {
        Box::pin(async {
            let Answer::Access(rows) = self.ask(Question::Access).await? else { return Err(unexpected()) };
            Ok(Access::Rows(rows))
        })
    }

    fn members(&self) -> Reply<'_, Vec<String>> {
        Box::pin(async {
            let Answer::Members(all) = self.ask(Question::Members).await? else { return Err(unexpected()) };
            Ok(all)
        })
    }

    fn disagreement(&self, _: Depth) -> Reply<'_, Option<String>> {
        // The members compare their states by themselves, and one that differs stops.
        Box::pin(async { Ok(None) })
    }

    fn set_fence(&self, is_raised: bool, epoch: u64) -> Reply<'_, ()> {
        Box::pin(async move { self.ask(Question::SetFence { is_raised, epoch }).await.map(drop) })
    }

    fn is_fenced(&self) -> Reply<'_, bool> {
        Box::pin(async {
            let Answer::Fenced(is_fenced) = self.ask(Question::IsFenced).await? else {
                return Err(unexpected());
            };
            Ok(is_fenced)
        })
    }

    fn presence<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Presence> {
        Box::pin(async {
            match self.ask_at(endpoint, Question::Alive).await {
                Ok(_) | Err(SourceError::Refused(_)) => Presence::Running,
                // Over UDP, a node that is stopped is silent too.
                Err(_) => Presence::Absent,
            }
        })
    }
}

/// Long polls for the changes.
struct ClusterFeed<'a> {
    source: &'a ClusterSource,
    next: ChangeCursor,
    /// `next` is the beginning of a revision that the standby has already.
    is_overlapping: bool,
}

impl Feed for ClusterFeed<'_> {
    fn next(&mut self) -> Reply<'_, Changes> {
        Box::pin(async {
            loop {
                let Self { source, next, .. } = *self;
                let answer =
                    source.endpoints.try_each(|endpoint| source.ask_changes_at(endpoint, next)).await;
                if std::mem::take(&mut self.is_overlapping) && matches!(answer, Err(SourceError::Compacted)) {
                    self.next.revision += 1;
                    continue;
                }
                let Answer::Changes { records, next, lineage } = answer? else { return Err(unexpected()) };
                // The last part of a revision may be empty.
                let has_ended = self.next.skipped > 0 && next.skipped == 0;
                self.next = next;
                if !records.is_empty() || has_ended {
                    return Ok(Changes { records: decode(records)?, is_whole: next.skipped == 0, lineage });
                }
            }
        })
    }
}

impl Answer {
    fn number(self) -> Result<u64, SourceError> {
        if let Self::Number(number) = self { Ok(number) } else { Err(unexpected()) }
    }

    fn leases(self) -> Result<Vec<SourceLease>, SourceError> {
        if let Self::Leases(leases) = self { Ok(leases) } else { Err(unexpected()) }
    }
}

fn decode(mut bytes: Bytes) -> Result<Vec<Record>, SourceError> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        records.push(Record::decode(&mut bytes).ok_or_else(unexpected)?);
    }
    Ok(records)
}

fn unexpected() -> SourceError {
    SourceError::Refused("the source's answer is not one that this version knows".to_owned())
}

const NO_ANSWER: &str = Denial::SILENT_SOURCE;
/// Timeout of a request at one node.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time without changes after which a node is asked whether it runs. One that has none says so sooner.
const ALIVE_INTERVAL: Duration = Duration::from_millis(1_500);
/// Timeout of a request whose answer may have a few MiB, and come over a slow link.
const LARGE_TIMEOUT: Duration = Duration::from_secs(30);
