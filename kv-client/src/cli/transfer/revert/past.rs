//! Keys as they were at a point in the past, from the history or the backups of a node.

use std::time::Duration;

use bytes::Bytes;
use kv_client::Refusal;
use kv_client::api::{Denial, KvBackupClient, KvError, PastPage, PastReply, PastRequest, Point};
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
    has_told_reading: bool,
}

/// Reason why a page cannot be read.
pub(super) enum PastError {
    /// Neither the history nor a backup has the point.
    Gone(String),
    Refused(Refusal),
}

impl<'a> Past<'a> {
    pub(super) fn new(prefix: Bytes, context: &'a Context) -> Self {
        Self { context, prefix, preferred: 0, has_told_reading: false }
    }

    /// Reads the page that begins at the key `from`.
    pub(super) async fn page(&mut self, point: Point, from: Bytes) -> Result<PastPage, PastError> {
        let request = PastRequest { prefix: self.prefix.clone(), point, from };
        let runtime = &self.context.runtime;
        let deadline = runtime.now() + self.context.client.timeout();
        let count = self.context.client.endpoints().len();
        loop {
            let mut gone = None;
            let mut refusal = None;
            for _ in 0..count {
                match self.ask(&request).await {
                    Ok(page) => return Ok(page),
                    Err(PastError::Refused(refused)) if refused.is_final() => {
                        return Err(PastError::Refused(refused));
                    }
                    Err(PastError::Refused(refused)) => refusal = Some(refused),
                    // Another node may have the backups in a folder of its own.
                    Err(PastError::Gone(why)) => gone = gone.or(Some(why)),
                }
                self.preferred = (self.preferred + 1) % count;
            }
            match (gone, refusal) {
                (Some(why), _) => return Err(PastError::Gone(why)),
                (None, Some(refusal)) if runtime.now() >= deadline => {
                    return Err(PastError::Refused(refusal));
                }
                (None, _) => runtime.sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Asks the preferred node, for as long as it reads its backups.
    async fn ask(&mut self, request: &PastRequest) -> Result<PastPage, PastError> {
        let Context { client, runtime, quiet, .. } = self.context;
        let name = client.endpoints()[self.preferred].as_str();
        let unreachable =
            |why: String| PastError::Refused(Refusal::Unreachable { detail: format!("{name}: {why}") });
        let address = nodes::address(client, runtime, name, runtime.now() + client.timeout()).await;
        let node: KvBackupClient = client.service(address.map_err(|why| unreachable(format!("{why:#}")))?);
        loop {
            match node.past_keys(request.clone()).timeout(client.timeout()).once().await {
                Ok(PastReply::Page(page)) => return Ok(page),
                Ok(PastReply::Unreachable(why)) => return Err(PastError::Gone(why)),
                Ok(PastReply::Reading) => {
                    if !self.has_told_reading && !quiet {
                        note(format_args!("{name} is reading the backups"));
                    }
                    self.has_told_reading = true;
                }
                Err(CallError::Method(error)) => return Err(PastError::Refused(error.into())),
                Err(CallError::Rpc(error)) if error.code == Code::MethodNotFound => {
                    let reason = Denial::NO_METHOD.to_owned();
                    return Err(PastError::Refused(KvError::Denied { reason }.into()));
                }
                Err(CallError::Rpc(error)) if error.code == Code::Unauthorized => {
                    let reason = Denial::UNKNOWN_KEY.to_owned();
                    return Err(PastError::Refused(KvError::Denied { reason }.into()));
                }
                Err(CallError::Rpc(error)) => return Err(unreachable(error.to_string())),
            }
        }
    }
}

/// Time between two rounds in which no node could answer, as during an election.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
