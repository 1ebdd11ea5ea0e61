//! The plain HTTP API, for `curl`: `/kv/KEY`, `/watch/PREFIX`, `/resolve/TOKEN`, `/flows/ID`.
//!
//! This module knows neither sockets nor etcd's messages.

mod browse;
mod byte_range;
mod conditions;
mod event_id;
mod flows;
mod folders;
mod load;
mod outcome;
mod rights;
mod text;
mod watch;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::header::{ALLOW, ETAG, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use kv_client::api::{
    Age, At, Attach, Consistency, Increment, Increments, KeyRange, Operation, PAGE_KEYS_MAX, ReadReply,
    ReadRequest, Transaction, Wanted, WriteOp, check_key,
};
use kv_server_machine::native_txn::Commit;
use kv_server_node::types::Error;

use self::conditions::{conditions, is_named};
pub(crate) use self::outcome::error;
use self::outcome::{KV_REVISION, lease_id, refused, resolved, written};
use crate::memory::budget::Account;
use crate::memory::limits::{BODY_SIZE_MAX, DISCARD_TIME_MAX};
use crate::request::body::{Unread, Upload, Whole};
use crate::request::gateway::Gateway;
use crate::request::query::{Parameters, decode};
use crate::request::reply::{self, HttpReply, Type};

/// Returns the methods of a path, or `None` if this module does not serve it.
pub(crate) fn methods(path: &str) -> Option<&'static str> {
    if path.starts_with("/kv/") {
        Some("GET, HEAD, PUT, POST, DELETE")
    } else if path.starts_with("/resolve/") {
        Some("POST")
    } else if let Some(methods) = flows::methods(path) {
        Some(methods)
    } else {
        (path.starts_with("/watch/") || browse::has(path) || load::has(path)).then_some("GET, HEAD")
    }
}

/// Returns whether a path names one key.
pub(crate) fn is_key(path: &str) -> bool {
    path.strip_prefix("/kv/").is_some_and(|key| !key.is_empty())
}

/// Returns whether a request may take for ever.
pub(crate) fn is_long(path: &str) -> bool {
    path.starts_with("/watch/") || flows::is_long(path)
}

/// Returns whether a request may be served again if there is no memory for its answer. Reads of keys wait for memory themselves.
pub(crate) fn is_repeatable(method: &Method, path: &str) -> bool {
    matches!(*method, Method::GET | Method::HEAD) && !path.starts_with("/kv/")
}

/// Returns a path for each route, with `name` as its key, prefix, token or id.
#[cfg(test)]
pub(crate) fn routes(name: &str) -> Vec<String> {
    let named = ["/kv/", "/kv/*", "/watch/*", "/resolve/*"].into_iter().chain(flows::ROUTES);
    named.chain(browse::PATHS).chain(load::PATHS).map(|route| route.replace('*', name)).collect()
}

/// Returns the form of the body, or `None` if the request has no use for one.
pub(crate) fn whole_body(method: &Method) -> Option<Whole> {
    (method == Method::PUT).then_some(Whole { size_max: BODY_SIZE_MAX, prefix: None })
}

/// Serves a plain request, whose method is one of [`methods`]. A [`whole_body`] must have been received.
pub(crate) async fn serve(
    gateway: &Arc<Gateway>,
    parts: &Parts,
    mut upload: Box<Upload>,
    account: &Account,
) -> HttpReply {
    let path = parts.uri.path();
    let body = match whole_body(&parts.method) {
        Some(_) => upload.into_bytes(account),
        None => {
            let refusal = refuse_body(gateway, parts, &mut upload).await;
            // Otherwise, HTTP/2 would collect a body that is never read.
            upload.discard().await;
            drop(upload);
            if let Some(refusal) = refusal {
                return refusal;
            }
            Ok(Bytes::new())
        }
    };
    let parameters = Parameters::new(parts.uri.query());
    let served = if let Some(key) = path.strip_prefix("/kv/") {
        let key = decode(key);
        match parts.method {
            Method::PUT => put(gateway, key, parts, parameters, body).await,
            Method::POST => increment(gateway, key, parts, parameters).await,
            Method::DELETE => delete(gateway, key, parts, parameters).await,
            _ if key.is_empty() => list(gateway, parameters).await,
            _ => get(gateway, key, parts, parameters).await,
        }
    } else if let Some(prefix) = path.strip_prefix("/watch/") {
        watch::watch(gateway, decode(prefix), parts, parameters).await
    } else if let Some(token) = path.strip_prefix("/resolve/") {
        resolve(gateway, token, parameters).await
    } else if flows::methods(path).is_some() {
        flows::serve(gateway, parts, parameters, body, account).await
    } else if load::has(path) {
        load::serve(gateway, path, parameters).await
    } else if browse::has(path) {
        browse::serve(gateway, path, parameters).await
    } else {
        Ok(error(StatusCode::NOT_FOUND, "no_such_path", &format!("this port does not serve {path}")))
    };
    served.unwrap_or_else(|bad| error(StatusCode::BAD_REQUEST, "bad_request", &bad))
}

/// Returns the refusal of a request that takes no body, but has one. `curl -d` puts parameters there, and the request must
/// not be served without them. `{}` passes, because some clients send JSON with every POST.
async fn refuse_body(gateway: &Gateway, parts: &Parts, upload: &mut Upload) -> Option<HttpReply> {
    if upload.has_ended() || methods(parts.uri.path()).is_none() {
        return None;
    }

    // A client of HTTP/2 may leave its stream open without sending anything.
    let _ = gateway.runtime.timeout(DISCARD_TIME_MAX, upload.read_until(UNUSED_BODY_SIZE)).await;
    match upload.arrived().map(<[u8]>::trim_ascii) {
        Ok(b"" | b"{}") => None,
        Ok(_) if parts.method == Method::POST && is_key(parts.uri.path()) && parts.uri.query().is_none() => {
            Some(post_without_increment())
        }
        Ok(_) => {
            let message = format!("this {} takes no body: give its parameters in the URL", parts.method);
            Some(error(StatusCode::BAD_REQUEST, "bad_body", &message))
        }
        Err(unread) => Some(without_body(unread)),
    }
}

/// Number of bytes that show whether a body has any content.
const UNUSED_BODY_SIZE: usize = 16;

/// Takes the parameters that select a state: a revision, or the state that one node has applied.
fn state(parameters: &mut Parameters) -> Result<(Option<At>, Consistency), String> {
    let at = parameters.take_revision("rev")?.map(|revision| At { cluster: None, revision });
    let is_stale = parameters.take_flag("stale")?;
    Ok((at, if is_stale { Consistency::Stale } else { Consistency::Linearizable }))
}

/// Returns the answer to a read that failed.
async fn unread(gateway: &Gateway, at: Option<At>, refusal: &Error) -> Result<HttpReply, String> {
    match at {
        Some(At { revision, .. }) if gateway.is_future(Some(revision), refusal).await => {
            Err(format!("revision {revision} does not exist yet"))
        }
        _ => Ok(refused(refusal)),
    }
}

/// Returns the value of a key, with its metadata in headers.
async fn get(
    gateway: &Gateway,
    key: Bytes,
    parts: &Parts,
    mut parameters: Parameters,
) -> Result<HttpReply, String> {
    let (at, consistency) = state(&mut parameters)?;
    parameters.finish()?;
    if let Err(error) = check_key(&key) {
        return Ok(refused(&error));
    }
    let request =
        ReadRequest { keys: KeyRange::of_key(key), at, limit: 1, what: Wanted::Values, consistency };
    let page = match gateway.read(request).await {
        Ok(page) => page,
        Err(refusal) => return unread(gateway, at, &refusal).await,
    };
    let (revision, age) = (page.revision, page.age);
    let Some(item) = page.items.into_iter().next() else {
        let reply = error(StatusCode::NOT_FOUND, "no_such_key", "the key does not exist");
        return Ok(with_headers(reply, [(KV_REVISION, Some(revision)), (KV_AGE_MS, age_ms(age))]));
    };
    let is_named = |header| is_named(&parts.headers, &header, item.modified);
    let mut reply = if is_named(IF_MATCH) == Some(false) {
        let message = format!("the last write to the key was at revision {}", item.modified);
        error(StatusCode::PRECONDITION_FAILED, "condition_failed", &message)
    } else if is_named(IF_NONE_MATCH) == Some(true) {
        reply::whole(StatusCode::NOT_MODIFIED, Type::Bytes, Bytes::new())
    } else {
        byte_range::answer(&parts.headers, item.value.unwrap_or_default(), item.modified)
    };
    reply.headers_mut().extend(etag(item.modified));
    reply.headers_mut().extend(item.lease.and_then(lease));
    let headers = [
        (KV_REVISION, Some(revision)),
        (KV_AGE_MS, age_ms(age)),
        (KV_CREATE_REVISION, Some(item.created)),
        (KV_VERSION, Some(item.version)),
    ];
    Ok(with_headers(reply, headers))
}

const KV_AGE_MS: HeaderName = HeaderName::from_static("kv-age-ms");
const KV_CREATE_REVISION: HeaderName = HeaderName::from_static("kv-create-revision");
const KV_VERSION: HeaderName = HeaderName::from_static("kv-version");
const KV_LEASE: HeaderName = HeaderName::from_static("kv-lease");

fn age_ms(age: Age) -> Option<u64> {
    if let Age::AtMostMs(ms) = age { Some(ms) } else { None }
}

fn etag(modified: u64) -> Option<(HeaderName, HeaderValue)> {
    Some((ETAG, HeaderValue::try_from(format!("\"{modified}\"")).ok()?))
}

fn lease(id: u64) -> Option<(HeaderName, HeaderValue)> {
    Some((KV_LEASE, HeaderValue::try_from(lease_id(id)).ok()?))
}

fn with_headers<const N: usize>(mut reply: HttpReply, headers: [(HeaderName, Option<u64>); N]) -> HttpReply {
    let headers = headers.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::from(value?))));
    reply.headers_mut().extend(headers);
    reply
}

/// Returns the keys with a prefix, one JSON object per line. All are from one revision.
async fn list(gateway: &Arc<Gateway>, mut parameters: Parameters) -> Result<HttpReply, String> {
    let keys = KeyRange::of_prefix(parameters.take("prefix").unwrap_or_default());
    let (at, consistency) = state(&mut parameters)?;
    parameters.finish()?;
    if let Err(error) = keys.check() {
        return Ok(refused(&error));
    }
    let request = ReadRequest { keys, at, limit: PAGE_KEYS_MAX, what: Wanted::Values, consistency };
    let first = match gateway.read(request.clone()).await {
        Ok(page) => page,
        Err(refusal) => return unread(gateway, at, &refusal).await,
    };
    let headers = [(KV_REVISION, Some(first.revision)), (KV_AGE_MS, age_ms(first.age))];
    let gateway = Arc::clone(gateway);
    let later = stream::unfold(request.next(&first), move |request| {
        let gateway = Arc::clone(&gateway);
        async move {
            let request = request?;
            Some(match gateway.read(request.clone()).await {
                Ok(page) => (Ok(lines(&page)), request.next(&page)),
                Err(refusal) => (Err(io::Error::other(refusal)), None),
            })
        }
    });
    let pages = stream::once(std::future::ready(Ok(lines(&first)))).chain(later);
    Ok(with_headers(reply::parts(Type::JsonLines, pages), headers))
}

fn lines(page: &ReadReply) -> Bytes {
    page.items.iter().map(|item| text::item(item, page.revision)).collect::<String>().into()
}

/// Sets a key, with a lease of its own if it has a time to live. With a condition and no `ttl`, it keeps its lease.
async fn put(
    gateway: &Gateway,
    key: Bytes,
    parts: &Parts,
    mut parameters: Parameters,
    body: Result<Bytes, Unread>,
) -> Result<HttpReply, String> {
    let is_permanent = parameters.take_word("ttl", "none");
    let ttl = if is_permanent { None } else { parameters.take_time("ttl")? };
    parameters.finish()?;
    let when = conditions(&parts.headers, &key)?;
    let value = match body {
        Ok(value) => value,
        Err(unread) => return Ok(without_body(unread)),
    };
    let name = |token| gateway.write_token(token);
    let Some(ttl) = ttl else {
        if when.is_empty() {
            return Ok(outcome::put(gateway.write(WriteOp::Put { key, value }).await, name));
        }
        let then =
            vec![Operation::put_with(key, value, if is_permanent { Attach::None } else { Attach::Keep })];
        let outcome = gateway.commit(Transaction { when, then, ..Transaction::default() }).await;
        return Ok(written(outcome, name));
    };
    let grant_ms = Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
    let then = vec![Operation::put_with(key, value, Attach::New)];
    let transaction = Transaction { when, then, otherwise: None, grant_ms };
    Ok(written(gateway.commit(Commit { transaction, is_bound: true, ..Commit::default() }).await, name))
}

/// Adds to the number in a key.
async fn increment(
    gateway: &Gateway,
    key: Bytes,
    parts: &Parts,
    mut parameters: Parameters,
) -> Result<HttpReply, String> {
    let Some(by) = parameters.take_integer("increment")? else {
        return Ok(post_without_increment());
    };
    let increment = Increment::new(key.clone(), by)
        .min(parameters.take_integer("min")?)
        .max(parameters.take_integer("max")?)
        .ttl(parameters.take_time("ttl")?);
    parameters.finish()?;

    let transaction = Transaction { when: conditions(&parts.headers, &key)?, ..Transaction::default() };
    let commit = Commit { transaction, increments: Increments(vec![increment]), ..Commit::default() };
    Ok(outcome::incremented(gateway.increment(commit.clone()).await, &commit, |token| {
        gateway.write_token(token)
    }))
}

/// Returns the answer to what is most likely `curl -d VALUE` without a method.
fn post_without_increment() -> HttpReply {
    let message = "use PUT to set a key; POST needs the parameter `increment`";
    let mut reply = error(StatusCode::METHOD_NOT_ALLOWED, "bad_method", message);
    reply.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD, PUT, DELETE"));
    reply
}

/// Returns the answer to a request whose body was not read.
fn without_body(unread: Unread) -> HttpReply {
    let (status, reason) = match unread {
        Unread::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "bad_body"),
        Unread::TooSlow | Unread::Stalled => (StatusCode::REQUEST_TIMEOUT, "bad_body"),
        Unread::Lost | Unread::Damaged => (StatusCode::BAD_REQUEST, "bad_body"),
        Unread::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
    };
    error(status, reason, &unread.message())
}

/// Removes a key. It is not an error if it does not exist.
async fn delete(
    gateway: &Gateway,
    key: Bytes,
    parts: &Parts,
    parameters: Parameters,
) -> Result<HttpReply, String> {
    parameters.finish()?;
    let when = conditions(&parts.headers, &key)?;
    if let Err(error) = check_key(&key) {
        return Ok(refused(&error));
    }
    let then = vec![Operation::delete(key)];
    let outcome = gateway.commit(Transaction { when, then, ..Transaction::default() }).await;
    Ok(written(outcome, |token| gateway.write_token(token)))
}

/// Settles a write of unknown outcome.
async fn resolve(gateway: &Gateway, name: &str, parameters: Parameters) -> Result<HttpReply, String> {
    parameters.finish()?;
    let token = match gateway.node.own_write(gateway.context(), name.to_owned()).await {
        Ok(token) => token,
        Err(Error::NoToken(error)) => return Err(format!("the path does not end with a token: {error}")),
        Err(error) => return Ok(refused(&error)),
    };
    Ok(resolved(token, name, gateway.node.resolve(token).await))
}
