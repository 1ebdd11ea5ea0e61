//! Node in the process of its client, which takes writes and watches without packets. Only the deprecated
//! [`Builder::local`](crate::Builder::local) uses it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rpc_core::rpc::meta::Meta;
use rpc_core::rpc::{CallError, CallOutcome, Calling, Code, RpcError};
use rpc_core::runtime::BoxFuture;
use serde::de::DeserializeOwned;

use crate::api::{
    ChangesReply, ChangesRequest, CommitAnswer, CommitRequest, KvError, Terms, WriteAnswer, WriteRequest,
};

/// Node that runs in the process of a client, at its first endpoint ([`Builder::local`](crate::Builder::local)).
///
/// Each call is one attempt, and must mean the same as that request over the network. Sessions, further attempts and
/// the outcome remain with the client. `None` means that the request must be sent over the network.
pub trait LocalNode: Send + Sync {
    /// As [`Kv::write`](crate::api::Kv::write).
    fn write(&self, call: LocalCall, request: WriteRequest) -> Option<LocalAnswer<WriteAnswer>>;

    /// As [`KvStore::commit`](crate::api::KvStore::commit), or with terms as
    /// [`KvTerms::commit_with`](crate::api::KvTerms::commit_with).
    fn commit(
        &self,
        call: LocalCall,
        request: CommitRequest,
        terms: Option<Terms>,
    ) -> Option<LocalAnswer<CommitAnswer>>;

    /// As [`KvStore::changes`](crate::api::KvStore::changes).
    fn changes(&self, _call: LocalCall, _request: ChangesRequest) -> Option<LocalAnswer<ChangesReply>> {
        None
    }
}

/// Answer of a [`LocalNode`]. A write continues if this is dropped.
pub type LocalAnswer<R> = BoxFuture<Result<R, KvError>>;

/// Parts of a call besides its request.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LocalCall {
    /// Time for which the client waits.
    pub timeout: Duration,
    /// Metadata, such as the client for which the request is made.
    pub meta: Meta,
}

/// One attempt of a request.
pub(crate) enum Attempt<R> {
    Remote(Calling<R, KvError>),
    /// The answer, and the end of the time for it.
    Local(LocalAnswer<R>, BoxFuture<()>),
}

impl<R: DeserializeOwned + Send + 'static> Future for Attempt<R> {
    type Output = Result<R, CallError<KvError>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            Self::Remote(calling) => Pin::new(calling).poll(cx),
            Self::Local(answer, timer) => {
                if let Poll::Ready(answer) = answer.as_mut().poll(cx) {
                    return Poll::Ready(answer.map_err(CallError::Method));
                }
                ready!(timer.as_mut().poll(cx));
                let message = "the node in this process did not answer in time";
                Poll::Ready(Err(RpcError::new(Code::Timeout, CallOutcome::Unknown, message).into()))
            }
        }
    }
}
