//! Choice of a node for the requests of operators.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use rpc_core::rpc::{CallError, Never};

use crate::api::KvNodeClient;
use crate::client::Client;
use crate::request::ledger::Retry;
use crate::request::retry::{Kind, send_with_retries};

impl Client {
    /// Looks for a node that reaches a quorum, and sends the next requests there. Takes a quarter of the timeout at most.
    ///
    /// A node that is cut off answers some requests of operators from its outdated view, so they would not fail over by
    /// themselves.
    pub async fn find_quorum(&self) -> Option<SocketAddr> {
        let ask = self.remotely(KvNodeClient::reaches_quorum);
        let call = |address, answer_by| {
            let asked = ask(address, answer_by);
            Box::pin(async move { Ok(asked.await?.then_some(address)) })
        };
        let judge = |answer: Result<Option<SocketAddr>, CallError<Never>>| match answer {
            Ok(Some(address)) => ControlFlow::Break(address),
            Ok(None) => ControlFlow::Continue(Retry::Again { after: None, elsewhere: true }),
            Err(CallError::Rpc(error)) => ControlFlow::Continue(Retry::from(&error)),
            Err(CallError::Method(never)) => match never {},
        };

        let deadline = self.runtime().now() + SEARCH_TIME_MAX.min(self.timeout() / 4);
        let address = send_with_retries(&self.inner, Kind::Question, deadline, call, judge).await?;
        self.inner.router().stay_with(address);
        Some(address)
    }
}

/// Time after which no node is expected to reach a quorum. It outlasts an election, and the patience with one slow node.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);
