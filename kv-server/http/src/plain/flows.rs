//! Flows: `/flows`, `/flows/ID`, `/flows/ID/result`. The answers are those of `kv-client flow`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use kv_client::flows::{
    DATA_SIZE_MAX, FlowError, FlowFilter, FlowObject, FlowPlace, FlowSearch, FlowState, FlowStatus, Flows,
    FoundFlow, OperateError, Settings, StepInfo,
};
use kv_client::{Reason, Refusal, WriteError};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rpc_core::rpc::codec;
use serde::Serialize;
use serde_json::Value;

use super::browse::{LIMIT_DEFAULT, given_limit};
use super::outcome::{UNKNOWN, error, refused};
use super::without_body;
use crate::memory::budget::{Account, Share};
use crate::memory::json_size::{JsonSize, TooDeep};
use crate::request::body::Unread;
use crate::request::gateway::Gateway;
use crate::request::query::{Parameters, decode};
use crate::request::reply::{self, HttpReply, Type};

/// Flow or flows that a path names, and what is done with them.
#[derive(Clone, Copy, Debug)]
enum Target<'a> {
    All,
    One(&'a str),
    Result(&'a str),
    Cancel(&'a str),
    Retry(&'a str),
}

/// Path of each target, with `*` for the id.
#[cfg(test)]
pub(super) const ROUTES: [&str; 5] =
    ["/flows", "/flows/*", "/flows/*/result", "/flows/*/cancel", "/flows/*/retry"];

impl<'a> Target<'a> {
    fn of(path: &'a str) -> Option<Self> {
        let remaining = path.strip_prefix("/flows")?;
        if remaining.is_empty() {
            return Some(Self::All);
        }
        let remaining = remaining.strip_prefix('/').filter(|remaining| !remaining.is_empty())?;
        match remaining.split_once('/') {
            None => Some(Self::One(remaining)),
            Some((id, "result")) => Some(Self::Result(id)),
            Some((id, "cancel")) => Some(Self::Cancel(id)),
            Some((id, "retry")) => Some(Self::Retry(id)),
            Some(_) => None,
        }
    }
}

/// Returns the methods of a path, or `None` if it does not belong to this module.
pub(super) fn methods(path: &str) -> Option<&'static str> {
    Target::of(path).map(|target| match target {
        Target::All => "GET, HEAD, DELETE",
        Target::One(_) => "GET, HEAD, PUT",
        Target::Result(_) => "GET, HEAD",
        Target::Cancel(_) | Target::Retry(_) => "POST",
    })
}

/// Returns whether a request waits for a flow.
pub(super) fn is_long(path: &str) -> bool {
    matches!(Target::of(path), Some(Target::Result(_)))
}

/// Serves a request, whose method is one of [`methods`].
pub(super) async fn serve(
    gateway: &Arc<Gateway>,
    parts: &Parts,
    mut parameters: Parameters,
    body: Result<Bytes, Unread>,
    account: &Account,
) -> Result<HttpReply, String> {
    let prefix = parameters.take_text("prefix")?.unwrap_or_else(|| "flows".to_owned());
    let client = gateway.node.client(gateway.context());
    let flows = client.map(|client| Flows::with(&client, Settings { prefix, ..Settings::default() }));
    let (Some(target), Some(flows)) = (Target::of(parts.uri.path()), flows) else {
        return Ok(error(StatusCode::NOT_FOUND, "no_such_path", "this store has no flows"));
    };
    let id = |id| String::from_utf8(decode(id).into()).map_err(|_| "the id is not text in UTF-8");
    match target {
        Target::All if parts.method == Method::DELETE => cancel_all(gateway, flows, parameters).await,
        Target::All => list(gateway, &flows, parameters).await,
        Target::One(name) if parts.method == Method::PUT => {
            start(gateway, flows, id(name)?, parameters, body, account).await
        }
        Target::One(name) => {
            parameters.finish()?;
            Ok(match find(&flows, &id(name)?).await {
                Ok((flow, steps)) => object(StatusCode::OK, &flow, &steps),
                Err(missing) => *missing,
            })
        }
        Target::Result(name) => result(gateway, &flows, &id(name)?, parameters).await,
        Target::Cancel(name) => {
            let (id, reason) = (id(name)?, reason(&mut parameters)?);
            parameters.finish()?;
            Ok(cancel(gateway, &flows, &id, &reason).await)
        }
        Target::Retry(name) => {
            parameters.finish()?;
            let id = id(name)?;
            let retried = {
                let id = id.clone();
                gateway.settle(async move { flows.retry(&id).await }).await
            };
            Ok(changed(&id, "waiting", retried))
        }
    }
}

fn reason(parameters: &mut Parameters) -> Result<String, String> {
    Ok(parameters.take_text("reason")?.unwrap_or_else(|| "an operator cancelled the flow".to_owned()))
}

/// Takes the parameters that select flows. Returns whether there are any.
fn filter(gateway: &Gateway, parameters: &mut Parameters) -> Result<(FlowFilter, bool), String> {
    let mut filter = FlowFilter::default();
    while let Some(state) = parameters.take_text("state")? {
        filter.states.insert(state.parse()?);
    }
    let now_ms = gateway.runtime.wall_ms();
    let before = |age: Duration| now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    filter.kind = parameters.take_text("kind")?;
    filter.since_ms = parameters.take_time("newer_than")?.map(before);
    filter.until_ms = parameters.take_time("older_than")?.map(before);
    filter.text = parameters.take_text("text")?;
    let is_given = filter != FlowFilter::default();
    Ok((filter, is_given))
}

/// Returns flows, one JSON object per line: all, or a page if the request has a limit or a begin.
async fn list(
    gateway: &Arc<Gateway>,
    flows: &Flows,
    mut parameters: Parameters,
) -> Result<HttpReply, String> {
    let (mut filter, _) = filter(gateway, &mut parameters)?;
    if parameters.take_flag("all")? && filter.states.is_empty() {
        filter.states = FlowStatus::ALL.into();
    }
    let limit = given_limit(&mut parameters)?;
    let from = parameters.take_text("from")?.map(|place| place.parse()).transpose()?;
    parameters.finish()?;
    if limit.is_some() || from.is_some() {
        return Ok(page(flows, filter, from, limit.unwrap_or(LIMIT_DEFAULT)).await);
    }
    let search = match flows.find(filter).await {
        Ok(search) => search,
        Err(refusal) => return Ok(refused(&refusal)),
    };
    let reader = gateway.answer_memory();
    let lines = stream::unfold(Some((search, reader)), |state| async {
        let (mut search, reader) = state?;
        // The last line of a part may have a result of the largest size.
        let _reservation = reader.reserve((LINES_SIZE + DATA_SIZE_MAX).min(reader.size_max())).await;
        match lines(&mut search).await {
            Ok(lines) if lines.is_empty() => None,
            Ok(lines) => Some((Ok(lines), Some((search, reader)))),
            Err(error) => Some((Err(error), None)),
        }
    });
    Ok(reply::parts(Type::JsonLines, lines))
}

/// Returns a page of flows. A header names the begin of the next one.
async fn page(flows: &Flows, filter: FlowFilter, from: Option<FlowPlace>, limit: u32) -> HttpReply {
    let page = match flows.page(filter, from.as_ref(), limit as usize).await {
        Ok(page) => page,
        Err(refusal) => return refused(&refusal),
    };
    let lines: Vec<_> = page.flows.iter().map(|flow| reply::line(&FlowObject::new(flow, decoded))).collect();
    let mut reply = reply::whole(StatusCode::OK, Type::JsonLines, lines.concat());
    let next = page.next.map(|next| utf8_percent_encode(&next.to_string(), NON_ALPHANUMERIC).to_string());
    // Such text is valid in a header.
    let next = next.and_then(|next| HeaderValue::try_from(next).ok());
    reply.headers_mut().extend(next.map(|next| (KV_NEXT, next)));
    reply
}

/// Begin of the next page, as it stands in a URL.
const KV_NEXT: HeaderName = HeaderName::from_static("kv-next");

/// Returns the lines of the next flows; none at the end.
async fn lines(search: &mut FlowSearch) -> io::Result<Bytes> {
    let mut lines = Vec::new();
    while lines.len() < LINES_SIZE
        && let Some(flow) = search.next().await.map_err(io::Error::other)?
    {
        lines.extend_from_slice(&reply::line(&FlowObject::new(&flow, decoded)));
    }
    Ok(lines.into())
}

/// Bytes of memory that a decoded JSON value takes in its array or object, and that each of these takes
/// itself.
const VALUE_COST: usize = 64;
const CONTAINER_COST: usize = 704;
/// Maximum memory in bytes of a decoded input that does not compete with large bodies.
const SMALL_COST_MAX: usize = 1 << 20;

/// Returns the memory in bytes that the input of a flow takes while it is decoded.
///
/// # Errors
/// Fails if the input has more values than the stored form can have bytes.
fn decoding_cost(input: &[u8]) -> Result<usize, String> {
    let size = JsonSize::of(input).map_err(|TooDeep| "the body is not JSON: it is nested too deeply")?;
    // A member is a name and a value.
    let values = size.elements + 2 * size.members;
    if values > DATA_SIZE_MAX {
        let reason = format!("{values} values are more than fit into the limit of {DATA_SIZE_MAX} bytes");
        return Err(FlowError::Input(reason).to_string());
    }
    Ok(values * VALUE_COST + size.containers * CONTAINER_COST)
}

/// Translates the input of a flow from JSON to its stored form. An empty one is null.
fn encode_input(input: &[u8]) -> Result<Bytes, String> {
    let value = match input {
        [] => Value::Null,
        _ => serde_json::from_slice(input).map_err(|error| format!("the body is not JSON: {error}"))?,
    };
    codec::encode(&value).map_err(|error| error.to_string())
}

/// Starts a flow with the body as its input.
async fn start(
    gateway: &Gateway,
    flows: Flows,
    id: String,
    mut parameters: Parameters,
    body: Result<Bytes, Unread>,
    account: &Account,
) -> Result<HttpReply, String> {
    let kind = parameters.take_text("kind")?;
    let kind = kind.ok_or_else(|| format!("`kind` is missing, as in /flows/{id}?kind=order/1"))?;
    parameters.finish()?;
    let input = match body {
        Ok(input) => input,
        Err(unread) => return Ok(without_body(unread)),
    };
    let cost = decoding_cost(&input)?;
    let share = if cost > SMALL_COST_MAX { Share::Bodies } else { Share::Requests };
    if account.charge(share, cost).is_err() {
        return Ok(without_body(Unread::Busy));
    }
    let input = encode_input(&input)?;
    let (runtime, named) = (gateway.runtime.clone(), id.clone());
    let starting = async move { runtime.timeout(START_PATIENCE, flows.submit(&kind, &named, &input)).await };
    Ok(match gateway.settle(starting).await {
        Ok(Ok(true)) => changed(&id, "waiting", Ok(())),
        Ok(Ok(false)) => changed(&id, "exists", Ok(())),
        Ok(Err(FlowError::Store(refusal))) => refused(&refusal),
        Ok(Err(conflict @ (FlowError::OtherKind { .. } | FlowError::OtherInput { .. }))) => {
            error(StatusCode::CONFLICT, "condition_failed", &conflict.to_string())
        }
        Ok(Err(bad)) => return Err(bad.to_string()),
        Err(_) => {
            let message = "the flow may have been started: the same request again tells";
            error(UNKNOWN, "unknown", message)
        }
    })
}

/// Returns the result of a flow, once it has ended.
async fn result(
    gateway: &Gateway,
    flows: &Flows,
    id: &str,
    mut parameters: Parameters,
) -> Result<HttpReply, String> {
    let wait = parameters.take_time("wait")?;
    parameters.finish()?;
    let mut flow = match find(flows, id).await {
        Ok((flow, _)) => flow,
        Err(missing) => return Ok(*missing),
    };
    if let (None, Some(wait)) = (flow.info.ended_ms, wait)
        && let Ok(ended) = gateway.runtime.timeout(wait, flows.ended(id)).await
    {
        match ended {
            Ok(ended) => flow = ended,
            Err(bad) => return Ok(error(StatusCode::INTERNAL_SERVER_ERROR, "outcome", &bad.to_string())),
        }
    }
    Ok(match &flow.info.state {
        FlowState::Done(result) => reply::whole(StatusCode::OK, Type::Json, reply::line(&decoded(result))),
        _ => object(StatusCode::CONFLICT, &flow, &[]),
    })
}

/// Cancels all flows that the parameters select. Returns a line for each.
async fn cancel_all(
    gateway: &Arc<Gateway>,
    flows: Flows,
    mut parameters: Parameters,
) -> Result<HttpReply, String> {
    let (filter, is_given) = filter(gateway, &mut parameters)?;
    let reason = reason(&mut parameters)?;
    parameters.finish()?;
    // Every flow contains the empty text, which is most likely a variable that is not set.
    if !is_given || filter.text.as_deref() == Some("") {
        return Err("select the flows, as in /flows?kind=order/1".to_owned());
    }
    let found = async {
        let (mut ids, mut search) = (Vec::new(), flows.find(filter).await?);
        while let Some(flow) = search.next().await? {
            ids.push(flow.info.id);
        }
        Ok::<_, Refusal>(ids)
    };
    let ids = match found.await {
        Ok(ids) => ids,
        Err(refusal) => return Ok(refused(&refusal)),
    };
    let gateway = Arc::clone(gateway);
    let lines = stream::unfold(ids.into_iter(), move |mut ids| {
        let (gateway, flows, reason) = (Arc::clone(&gateway), flows.clone(), reason.clone());
        async move {
            let id = ids.next()?;
            let cancelling = {
                let id = id.clone();
                gateway.settle(async move { flows.cancel(&id, &reason).await })
            };
            let line = match cancelling.await {
                Ok(()) => reply::line(&ChangedObject { id: &id, state: "undoing" }),
                // The flow has ended or changed since it was selected.
                Err(OperateError::HasEnded | OperateError::IsUndone) => Bytes::new(),
                Err(error) => reply::line(&FailedObject { id: &id, message: error.to_string() }),
            };
            Some((Ok(line), ids))
        }
    });
    Ok(reply::parts(Type::JsonLines, lines))
}

async fn cancel(gateway: &Gateway, flows: &Flows, id: &str, reason: &str) -> HttpReply {
    let (flows, named, reason) = (flows.clone(), id.to_owned(), reason.to_owned());
    changed(id, "undoing", gateway.settle(async move { flows.cancel(&named, &reason).await }).await)
}

/// Returns a flow with its steps, or the answer if there is none.
async fn find(flows: &Flows, id: &str) -> Result<(FoundFlow, Vec<StepInfo>), Box<HttpReply>> {
    let found = flows.inspect(id).await.map_err(|refusal| refused(&refusal))?;
    found.ok_or_else(|| missing(id).into())
}

fn missing(id: &str) -> HttpReply {
    error(StatusCode::NOT_FOUND, "not_found", &format!("there is no flow {id}"))
}

/// Flow that was changed.
#[derive(Serialize)]
struct ChangedObject<'a> {
    id: &'a str,
    state: &'static str,
}

/// Flow that was not changed.
#[derive(Serialize)]
struct FailedObject<'a> {
    id: &'a str,
    message: String,
}

/// Returns the answer to a change. Without an error, the flow has this state.
fn changed(id: &str, state: &'static str, changed: Result<(), OperateError>) -> HttpReply {
    match changed {
        Ok(()) => reply::whole(StatusCode::OK, Type::Json, reply::line(&ChangedObject { id, state })),
        Err(OperateError::NotFound) => missing(id),
        Err(
            OperateError::Read(refusal)
            | OperateError::Write(WriteError::NotCommitted(Reason::Refused(refusal))),
        ) => refused(&refusal),
        Err(OperateError::Write(WriteError::Unknown(_))) => {
            let message = "the flow may have been changed: the same request again tells";
            error(UNKNOWN, "unknown", message)
        }
        Err(reason) => error(StatusCode::CONFLICT, "condition_failed", &reason.to_string()),
    }
}

fn object(status: StatusCode, flow: &FoundFlow, steps: &[StepInfo]) -> HttpReply {
    reply::whole(status, Type::Json, reply::line(&FlowObject::new(flow, decoded).with_steps(steps)))
}

/// Returns data of a program as JSON; null if it has none, for example because it contains bytes.
fn decoded(value: &[u8]) -> Value {
    codec::decode(value).unwrap_or_default()
}

/// Size at which a part of a list is sent, in bytes.
const LINES_SIZE: usize = 16 * 1024;
/// Maximum time to start a flow.
const START_PATIENCE: Duration = Duration::from_secs(10);
