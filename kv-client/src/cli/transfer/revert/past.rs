//! Keys as they were at a point in the past, from the history or the backups of a node.

use std::time::Duration;

use bytes::Bytes;
use kv_client::Refusal;
use kv_client::api::{
    At, Consistency, Denial, Item, KeyRange, KvError, KvPastClient, PAGE_KEYS_MAX, PastKey, PastPage,
    PastReply, PastRequest, Point, ReadRequest, Wanted,
};
use rpc_core::rpc::{CallError, Code};

use crate::cli::common::context::Context;
use crate::cli::common::nodes;
use crate::cli::io::output::note;

/// Reader of the pages. It stays with one node while that answers, because the node keeps what it has read from a
/// backup.
pub(super) struct Past<'a> {
    context: &'a Context,
    prefix: Bytes,
    /// Index of the endpoint that is asked first.
    preferred: usize,
    /// No node has the service, so only plain reads of the history are left.
    is_older: bool,
    has_told_reading: bool,
}

/// Reason why a page cannot be read.
pub(super) enum PastError {
    /// Neither the history nor a backup has the point.
    Gone(String),
    Refused(Refusal),
}

/// Reason why one node has not given a page.
enum NodeError {
    Gone(String),
    Older,
    Refused(Refusal),
}

impl<'a> Past<'a> {
    pub(super) fn new(prefix: Bytes, context: &'a Context) -> Self {
        Self { context, prefix, preferred: 0, is_older: false, has_told_reading: false }
    }

    /// Reads the page that begins at the key `from`.
    pub(super) async fn page(&mut self, point: Point, from: Bytes) -> Result<PastPage, PastError> {
        let request = PastRequest { prefix: self.prefix.clone(), point, from };
        let runtime = &self.context.runtime;
        let deadline = runtime.now() + self.context.client.timeout();
        let count = self.context.client.endpoints().len();
        while !self.is_older {
            let mut gone = None;
            let mut refusal = None;
            let mut has_older = false;
            for _ in 0..count {
                match self.ask(&request).await {
                    Ok(page) => return Ok(page),
                    Err(NodeError::Refused(refused)) if refused.is_final() => {
                        return Err(PastError::Refused(refused));
                    }
                    Err(NodeError::Refused(refused)) => refusal = Some(refused),
                    // Another node may have the backups in a folder of its own.
                    Err(NodeError::Gone(why)) => gone = gone.or(Some(why)),
                    Err(NodeError::Older) => has_older = true,
                }
                self.preferred = (self.preferred + 1) % count;
            }
            match (gone, refusal) {
                (Some(why), _) => return Err(PastError::Gone(why)),
                (None, Some(refusal)) if !has_older && runtime.now() >= deadline => {
                    return Err(PastError::Refused(refusal));
                }
                (None, Some(_)) if !has_older => runtime.sleep(RETRY_PAUSE).await,
                (None, _) => self.is_older = true,
            }
        }
        self.read_history(request).await
    }

    /// Asks the preferred node, for as long as it reads its backups.
    async fn ask(&mut self, request: &PastRequest) -> Result<PastPage, NodeError> {
        let Context { client, runtime, quiet, .. } = self.context;
        let name = client.endpoints()[self.preferred].as_str();
        let unreachable =
            |why: String| NodeError::Refused(Refusal::Unreachable { detail: format!("{name}: {why}") });
        let address = nodes::address(client, runtime, name, runtime.now() + client.timeout()).await;
        let node: KvPastClient = client.service(address.map_err(|why| unreachable(format!("{why:#}")))?);
        loop {
            match node.past_keys(request.clone()).timeout(client.timeout()).once().await {
                Ok(PastReply::Page(page)) => return Ok(page),
                Ok(PastReply::Unreachable(why)) => return Err(NodeError::Gone(why)),
                Ok(PastReply::Reading) => {
                    if !self.has_told_reading && !quiet {
                        note(format_args!("{name} is reading the backups"));
                    }
                    self.has_told_reading = true;
                }
                Err(CallError::Method(error)) => return Err(NodeError::Refused(error.into())),
                Err(CallError::Rpc(error)) if error.code == Code::MethodNotFound => {
                    return Err(NodeError::Older);
                }
                Err(CallError::Rpc(error)) if error.code == Code::Unauthorized => {
                    let reason = Denial::UNKNOWN_KEY.to_owned();
                    return Err(NodeError::Refused(KvError::Denied { reason }.into()));
                }
                Err(CallError::Rpc(error)) => return Err(unreachable(error.to_string())),
            }
        }
    }

    async fn read_history(&self, request: PastRequest) -> Result<PastPage, PastError> {
        let Point::Revision(revision) = request.point else {
            let reason = "the nodes run an older version, which finds no revision for a time; pass a revision, \
                          as `kv-client history KEY` prints it";
            return Err(PastError::Refused(KvError::Denied { reason: reason.to_owned() }.into()));
        };
        let all = KeyRange::of_prefix(request.prefix);
        let read = self.context.client.read(ReadRequest {
            keys: KeyRange { from: all.from.max(request.from), to: all.to },
            at: Some(At { cluster: None, revision }),
            limit: PAGE_KEYS_MAX,
            what: Wanted::Values,
            consistency: Consistency::Linearizable,
        });
        let page = read.await.map_err(|refusal| match refusal {
            Refusal::Node(KvError::Compacted { after }) => {
                PastError::Gone(format!("revision {revision} is no longer kept, the oldest one is {after}"))
            }
            refusal => PastError::Refused(refusal),
        })?;
        let past_key = |Item { key, value, lease, .. }| PastKey {
            key,
            value: value.unwrap_or_default(),
            lease: lease.unwrap_or(0),
        };
        let keys = page.items.into_iter().map(past_key).collect();
        Ok(PastPage { revision, is_from_backup: false, keys, next: page.next })
    }
}

/// Time between two rounds in which no node could answer, as during an election.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
