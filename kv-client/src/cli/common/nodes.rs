//! Requests to single nodes, or to all nodes separately: the endpoints, and the members that they name.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use kv_client::Client;
use kv_client::api::{Denial, KvNodeClient, Status};
use rpc_core::rpc::{Call, CallError, Code, Never};
use rpc_core::runtime::{Instant, Runtime};
use serde::de::DeserializeOwned;

use super::context::Context;

/// Node that was asked, and its answer.
pub(crate) struct NodeAnswer<R> {
    /// Address as given by the user, or as in the membership.
    pub(crate) name: String,
    pub(crate) answer: Result<R, String>,
    /// Time halfway between the request and its answer.
    pub(crate) at: Instant,
}

impl<R> NodeAnswer<R> {
    /// Returns whether a program has answered that does not serve the request.
    pub(crate) fn is_stranger(&self) -> bool {
        self.answer.as_ref().is_err_and(|why| why == Denial::NO_METHOD)
    }
}

/// Returns the status of all nodes that can be found. A node that was reached under two names is included
/// once.
pub(crate) async fn find(context: &Context, timeout: Duration) -> Vec<NodeAnswer<Status>> {
    let names = context.client.endpoints().iter().map(|endpoint| endpoint.to_string()).collect();
    let mut asked = ask(context, timeout, names, KvNodeClient::status).await;
    let others = unseen_members(&asked);
    asked.extend(ask(context, timeout, others, KvNodeClient::status).await);
    let mut seen = Vec::new();
    asked.retain(|node| match &node.answer {
        Ok(status) if seen.contains(&(status.id, status.incarnation)) => false,
        Ok(status) => {
            seen.push((status.id, status.incarnation));
            true
        }
        Err(_) => true,
    });
    asked
}

/// Returns the address of the node at `name` (`host:port`), or the reason why it is unknown.
pub(crate) async fn address(
    client: &Client,
    runtime: &Runtime,
    name: &str,
    deadline: Instant,
) -> anyhow::Result<SocketAddr> {
    match runtime.timeout_at(deadline, client.addresses(name)).await {
        Err(_) => Err(anyhow!("the name was not resolved in time")),
        Ok(Err(error)) => Err(error).context("cannot resolve the name"),
        Ok(Ok(addresses)) => match addresses.first() {
            Some(address) => Ok(*address),
            None => Err(anyhow!("the name has no address that can be reached from here")),
        },
    }
}

/// Returns the first endpoint, for requests to exactly one node.
pub(crate) async fn first(context: &Context, deadline: Instant) -> anyhow::Result<(String, KvNodeClient)> {
    let (endpoint, address) = first_address(context, deadline).await?;
    Ok((endpoint, context.client.node(address)))
}

/// As [`first`], with the address of the node.
pub(crate) async fn first_address(
    context: &Context,
    deadline: Instant,
) -> anyhow::Result<(String, SocketAddr)> {
    let endpoint = context.client.endpoints().first().context("no endpoint")?.to_string();
    let address = address(&context.client, &context.runtime, &endpoint, deadline).await;
    let address = address.with_context(|| endpoint.clone())?;
    Ok((endpoint, address))
}

/// Returns the index of an endpoint that reaches a quorum, or else that of the first one. It is for commands that go through
/// the endpoints themselves.
pub(crate) async fn best_endpoint(context: &Context) -> usize {
    let Context { client, runtime, .. } = context;
    if client.endpoints().len() < 2 {
        return 0;
    }
    let Some(found) = client.find_quorum().await else { return 0 };

    for (index, endpoint) in client.endpoints().iter().enumerate() {
        let deadline = runtime.now() + LOOKUP_TIME_MAX;
        if address(client, runtime, endpoint.as_str(), deadline).await.is_ok_and(|it| it == found) {
            return index;
        }
    }
    0
}

/// Sends a request to all nodes at once. Returns the answers in the order of `names`.
pub(crate) async fn ask<R: DeserializeOwned + Send + 'static>(
    context: &Context,
    timeout: Duration,
    names: Vec<String>,
    call: impl Fn(&KvNodeClient) -> Call<R, Never> + Clone + Send + 'static,
) -> Vec<NodeAnswer<R>> {
    let mut asked = Vec::new();
    let tasks: Vec<_> = names
        .into_iter()
        .map(|name| {
            let (client, runtime, call) = (context.client.clone(), context.runtime.clone(), call.clone());
            context.runtime.spawn("ask", async move {
                let begun = runtime.now();
                let deadline = begun + timeout;
                let answer = match address(&client, &runtime, &name, deadline).await.map(|it| client.node(it))
                {
                    Ok(node) => call(&node).deadline(deadline).await.map_err(|error| match error {
                        CallError::Rpc(error) if error.code == Code::MethodNotFound => {
                            Denial::NO_METHOD.to_owned()
                        }
                        _ => NO_ANSWER.to_owned(),
                    }),
                    Err(why) => Err(format!("{why:#}")),
                };
                let at = begun + (runtime.now() - begun) / 2;
                NodeAnswer { name, answer, at }
            })
        })
        .collect();
    for task in tasks {
        if let Ok(node) = task.await {
            if node.is_stranger() {
                context.note_stranger(&node.name);
            }
            asked.push(node);
        }
    }
    asked
}

/// Returns the addresses of members that did not answer under any name, and were not asked under this one.
fn unseen_members(asked: &[NodeAnswer<Status>]) -> Vec<String> {
    let statuses = || asked.iter().filter_map(|node| node.answer.as_ref().ok());
    let mut others: Vec<String> = Vec::new();
    for member in statuses().flat_map(|status| &status.members) {
        let is_seen = statuses()
            .any(|status| (status.id, status.incarnation) == (member.id, member.incarnation))
            || asked.iter().any(|node| node.name == member.address)
            || others.contains(&member.address);
        if !is_seen && others.len() < MEMBERS_MAX {
            others.push(member.address.clone());
        }
    }
    others
}

/// Error of a node that was asked. Any other error is a stranger's, or means that no request could be sent.
pub(crate) const NO_ANSWER: &str = "no answer";
/// Maximum number of members that are asked in addition to the endpoints.
const MEMBERS_MAX: usize = 64;
/// Time for the address of an endpoint that the client has looked up before.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);
