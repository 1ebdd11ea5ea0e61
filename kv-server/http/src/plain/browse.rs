//! Requests of people who look around: members, their own rights, a page of keys, the history of a key, leases. The
//! answers are short, however many keys there are and however large their values are.

use bytes::Bytes;
use hyper::StatusCode;
use kv_client::api::{
    At, Caller, Consistency, HistoryReply, Item, KeyRange, KeyVersion, Lease, LeasesReply, LeasesRequest,
    PAGE_COUNT_MAX, PAGE_KEYS_MAX, PAGE_SIZE_FULL, ReadReply, ReadRequest, SpaceRequest, VersionsRequest,
    Wanted, check_key,
};
use kv_client::json::{KeyObject, SpaceObject};
use kv_server_node::types::{Error, RequestContext};
use serde::Serialize;

use super::folders;
use super::outcome::{lease_id, refused};
use super::rights::Rights;
use crate::request::gateway::Gateway;
use crate::request::query::Parameters;
use crate::request::reply::{self, HttpReply};

pub(super) const PATHS: [&str; 6] = ["/cluster", "/whoami", "/keys", "/du", "/history", "/leases"];

/// Returns whether a path belongs to this module.
pub(super) fn has(path: &str) -> bool {
    PATHS.contains(&path)
}

/// Serves a request.
pub(super) async fn serve(
    gateway: &Gateway,
    path: &str,
    parameters: Parameters,
) -> Result<HttpReply, String> {
    let answer = match path {
        "/cluster" => cluster(gateway, parameters).await,
        "/whoami" => whoami(gateway, parameters).await,
        "/keys" => keys(gateway, parameters).await,
        "/du" => du(gateway, parameters).await,
        "/history" => history(gateway, parameters).await,
        _ => leases(gateway, parameters).await,
    };
    match answer {
        Ok(reply) => Ok(reply),
        Err(Problem::Bad(message)) => Err(message),
        Err(Problem::Refused(refusal)) => Ok(refused(&refusal)),
    }
}

/// Reason why there is no answer.
enum Problem {
    /// The request is wrong.
    Bad(String),
    /// The store refused it.
    Refused(Error),
}

impl From<String> for Problem {
    fn from(message: String) -> Self {
        Self::Bad(message)
    }
}

impl From<Error> for Problem {
    fn from(refusal: Error) -> Self {
        Self::Refused(refusal)
    }
}

/// Default and maximum number of entries in one answer.
pub(super) const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 500;
/// Maximum number of bytes of a value in a list.
const PREVIEW_SIZE_MAX: usize = 256;
/// Maximum number of keys that are counted. A page counts [`PAGE_COUNT_MAX`].
const COUNT_MAX: u64 = 10 * PAGE_COUNT_MAX as u64;
/// Maximum number of pages of [`PAGE_KEYS_MAX`] keys that one request searches.
const SEARCH_PAGES_MAX: usize = 100;
/// Maximum number of keys of a lease in a list.
const LEASE_KEYS_MAX: usize = 20;

/// Returns the members and the load.
async fn cluster(gateway: &Gateway, parameters: Parameters) -> Result<HttpReply, Problem> {
    parameters.finish()?;
    // A node without data does not know whether the client needs a login.
    gateway.node.check_data()?;
    Ok(reply::json(StatusCode::OK, &gateway.members.overview().await))
}

/// Client of a request, with the keys that it may read and write.
#[derive(Serialize)]
struct Identity<'a> {
    /// Name of the user; null for a client that needs none.
    user: Option<&'a str>,
    read: Vec<Range<'a>>,
    write: Vec<Range<'a>>,
}

/// Range of keys.
#[derive(Serialize)]
struct Range<'a> {
    from: KeyObject<'a>,
    /// First key after the range; null if it has no end.
    to: Option<KeyObject<'a>>,
}

/// Returns the user of the request and its rights.
async fn whoami(gateway: &Gateway, parameters: Parameters) -> Result<HttpReply, Problem> {
    parameters.finish()?;
    gateway.node.check_data()?;
    let Rights { read, write } = Rights::of_client(gateway).await?;
    let identity = Identity {
        user: gateway.login.caller.name(),
        read: read.iter().map(range).collect(),
        write: write.iter().map(range).collect(),
    };
    Ok(reply::json(StatusCode::OK, &identity))
}

fn range(keys: &KeyRange) -> Range<'_> {
    Range { from: KeyObject::new(&keys.from, None), to: keys.to.as_ref().map(|to| KeyObject::new(to, None)) }
}

/// Returns the rights that limit a list. Unless the request asks for `readable` keys only, the list has all keys, and
/// the node refuses it to a client that may not read them.
async fn limiting_rights(gateway: &Gateway, is_readable_only: bool) -> Result<Rights, Error> {
    if is_readable_only { Rights::of_client(gateway).await } else { Ok(Rights::all()) }
}

/// Key with its metadata, and the beginning of its value.
#[derive(Serialize)]
struct Key<'a> {
    #[serde(flatten)]
    entry: KeyObject<'a>,
    /// Size of the value in bytes; missing if the value was not read, because those before it are large.
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<usize>,
    mod_rev: u64,
    create_rev: u64,
    version: u64,
    /// Lease in hexadecimal, as in the keys of locks.
    lease: Option<String>,
}

impl<'a> Key<'a> {
    fn new(item: &'a Item, value: Option<&'a [u8]>) -> Self {
        Self {
            entry: KeyObject::new(&item.key, value.map(preview)),
            size: value.map(<[u8]>::len),
            mod_rev: item.modified,
            create_rev: item.created,
            version: item.version,
            lease: item.lease.map(lease_id),
        }
    }
}

/// Returns the beginning of a value, without a part of a character at its end.
fn preview(value: &[u8]) -> &[u8] {
    let Some(start) = value.get(..PREVIEW_SIZE_MAX) else { return value };
    match std::str::from_utf8(start) {
        Err(error) if error.error_len().is_none() => &start[..error.valid_up_to()],
        _ => start,
    }
}

/// Page of keys at one revision.
#[derive(Serialize)]
struct Keys<'a> {
    rev: u64,
    /// Number of keys with the prefix, if it was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    /// There are more keys than `count`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
    keys: Vec<Key<'a>>,
    /// Names that keys share up to a `/`, if they were requested. Their keys are not in `keys`.
    #[serde(skip_serializing_if = "Option::is_none")]
    folders: Option<Vec<KeyObject<'a>>>,
    /// First key of the next page; null if there is none.
    next: Option<KeyObject<'a>>,
}

/// Returns the space below a prefix.
async fn du(gateway: &Gateway, mut parameters: Parameters) -> Result<HttpReply, Problem> {
    let prefix = parameters.take("prefix").unwrap_or_default();
    let limit = limit(&mut parameters)?;
    parameters.finish()?;
    let space =
        gateway.node.space(gateway.context(), SpaceRequest { prefix, limit, separator: None }).await?;
    Ok(reply::json(StatusCode::OK, &SpaceObject::new(&space)))
}

/// Returns a page of the keys with a prefix.
async fn keys(gateway: &Gateway, mut parameters: Parameters) -> Result<HttpReply, Problem> {
    let prefix = parameters.take("prefix").unwrap_or_default();
    let prefix_size = prefix.len();
    let mut keys = KeyRange::of_prefix(prefix);
    let from = parameters.take("from");
    let part = parameters.take("contains").filter(|part| !part.is_empty());
    let limit = limit(&mut parameters)?;
    let is_counted = parameters.take_flag("count")?;
    let has_folders = parameters.take_flag("folders")?;
    let is_readable_only = parameters.take_flag("readable")?;
    parameters.finish()?;
    if part.is_some() && (has_folders || is_counted) {
        return Err("`contains` cannot be combined with `folders` or `count`".to_owned().into());
    }

    let all = keys.clone();
    if let Some(from) = from {
        keys.from = from.max(keys.from);
    }
    keys.check().map_err(Error::from)?;
    let rights = limiting_rights(gateway, is_readable_only).await?;
    let consistency = Consistency::Linearizable;
    let request = ReadRequest { keys, at: None, limit, what: Wanted::Keys, consistency };
    let (page, folders) = match &part {
        Some(part) => (search(gateway, &rights, request.clone(), part).await?, None),
        None if has_folders => {
            let (page, folders) = folders::read(gateway, &rights, request.clone(), prefix_size).await?;
            (page, Some(folders))
        }
        None => (rights.read(gateway, request.clone()).await?, None),
    };
    let at = Some(At { cluster: Some(page.cluster), revision: page.revision });
    let request = ReadRequest { at, what: Wanted::Values, ..request };
    let has_gaps = part.is_some() || folders.is_some() || !rights.reads_all();
    let values = match page.items.as_slice() {
        [] => Vec::new(),
        found if has_gaps => values(gateway, request, found).await?,
        // A page with values ends early if they are large. The keys after it are listed without values.
        _ => gateway.read(request).await?.items,
    };
    let (count, more) = match is_counted {
        true => count(gateway, &rights, all, at).await.map(|(count, more)| (Some(count), more))?,
        false => (None, false),
    };
    let value = |index: usize| values.get(index).and_then(|item| item.value.as_deref());
    let listed = page.items.iter().enumerate().map(|(index, item)| Key::new(item, value(index))).collect();
    let next = page.next.as_ref().map(|key| KeyObject::new(key, None));
    let folders = folders.as_ref().map(|all| all.iter().map(|name| KeyObject::new(name, None)).collect());
    Ok(reply::json(StatusCode::OK, &Keys { rev: page.revision, count, more, keys: listed, folders, next }))
}

/// Returns the keys that contain `part`, up to the limit of the request. If there are few of them, the page
/// ends after [`SEARCH_PAGES_MAX`] pages of keys.
async fn search(
    gateway: &Gateway,
    rights: &Rights,
    request: ReadRequest,
    part: &[u8],
) -> Result<ReadReply, Error> {
    let limit = request.limit as usize;
    let mut request = ReadRequest { limit: PAGE_KEYS_MAX, ..request };
    let (mut found, mut pages) = (Vec::new(), 0);
    loop {
        let mut page = rights.read(gateway, request.clone()).await?;
        let next = request.next(&page);
        found.extend(page.items.into_iter().filter(|item| item.key.windows(part.len()).any(|it| it == part)));
        pages += 1;
        match next {
            Some(next) if found.len() <= limit && pages < SEARCH_PAGES_MAX => request = next,
            _ => {
                if let Some(first_left) = found.get(limit) {
                    page.next = Some(first_left.key.clone());
                }
                found.truncate(limit);
                return Ok(ReadReply { items: found, ..page });
            }
        }
    }
}

/// Reads the values of the first of these keys, until they are large together.
async fn values(gateway: &Gateway, request: ReadRequest, keys: &[Item]) -> Result<Vec<Item>, Error> {
    let (mut values, mut size) = (Vec::new(), 0);
    for Item { key, .. } in keys {
        if size >= PAGE_SIZE_FULL {
            break;
        }
        let request = ReadRequest { keys: KeyRange::of_key(key.clone()), limit: 1, ..request.clone() };
        // The key exists at this revision.
        values.extend(gateway.read(request).await?.items);
        size += values.last().and_then(|item| item.value.as_ref()).map_or(0, Bytes::len);
    }
    Ok(values)
}

/// Returns the number of keys, up to about [`COUNT_MAX`], and whether there are more.
async fn count(
    gateway: &Gateway,
    rights: &Rights,
    keys: KeyRange,
    at: Option<At>,
) -> Result<(u64, bool), Error> {
    let (what, consistency) = (Wanted::Count, Consistency::Linearizable);
    let mut request = ReadRequest { keys, at, limit: PAGE_COUNT_MAX, what, consistency };
    let mut count = 0;
    loop {
        let page = rights.read(gateway, request.clone()).await?;
        count += page.count;
        match request.next(&page) {
            Some(next) if count < COUNT_MAX => request = next,
            next => return Ok((count, next.is_some())),
        }
    }
}

fn limit(parameters: &mut Parameters) -> Result<u32, String> {
    Ok(given_limit(parameters)?.unwrap_or(LIMIT_DEFAULT))
}

/// Takes the maximum number of entries in the answer, if the request has one.
pub(super) fn given_limit(parameters: &mut Parameters) -> Result<Option<u32>, String> {
    let Some(value) = parameters.take("limit") else { return Ok(None) };
    let text = String::from_utf8_lossy(&value);
    let limit = text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
    let bad = || format!("`limit`: a limit is a whole number from 1 to {LIMIT_MAX}");
    limit.map(Some).ok_or_else(bad)
}

/// Version of a key.
#[derive(Serialize)]
struct Listed<'a> {
    event: &'static str,
    #[serde(flatten)]
    entry: KeyObject<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<usize>,
    rev: u64,
    /// Wall clock of the leader at the write, in milliseconds since 1970; 0 if it is not known.
    time_ms: u64,
    /// User who made the change, if the store knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<&'a str>,
}

/// History of a key, newest first.
#[derive(Serialize)]
struct History<'a> {
    rev: u64,
    /// Oldest revision that can be read.
    oldest: u64,
    versions: Vec<Listed<'a>>,
    /// There are older versions.
    more: bool,
}

/// Returns the versions of a key, newest first, with the beginning of each value.
async fn history(gateway: &Gateway, mut parameters: Parameters) -> Result<HttpReply, Problem> {
    let key =
        parameters.take("key").ok_or_else(|| "`key` is missing, as in /history?key=greeting".to_owned())?;
    let before = parameters.take_revision("before")?.map(|revision| At { cluster: None, revision });
    let limit = limit(&mut parameters)?;
    parameters.finish()?;
    check_key(&key).map_err(Error::from)?;
    let request = VersionsRequest { key: key.clone(), before, limit };
    let HistoryReply { versions: found, writers } = gateway.history(request).await?;
    let by = |index: usize| writers.get(index).and_then(Option::as_deref);
    let versions = found.versions.iter().enumerate();
    let versions = versions.map(|(index, version)| listed(&key, version, by(index))).collect();
    let history = History { rev: found.revision, oldest: found.oldest, versions, more: found.more };
    Ok(reply::json(StatusCode::OK, &history))
}

fn listed<'a>(key: &'a Bytes, version: &'a KeyVersion, by: Option<&'a str>) -> Listed<'a> {
    let value = version.item.as_ref().map(|item| item.value.as_deref().unwrap_or_default());
    Listed {
        event: if value.is_some() { "put" } else { "delete" },
        entry: KeyObject::new(key, value.map(preview)),
        size: value.map(<[u8]>::len),
        rev: version.revision,
        time_ms: version.time_ms,
        by,
    }
}

/// Lease with some of its keys.
#[derive(Serialize)]
struct ListedLease<'a> {
    lease: String,
    ttl_ms: u64,
    left_ms: u64,
    /// Number of its keys.
    count: u64,
    keys: Vec<KeyObject<'a>>,
}

/// Page of leases.
#[derive(Serialize)]
struct Leases<'a> {
    rev: u64,
    leases: Vec<ListedLease<'a>>,
    /// First lease of the next page; null if there is none.
    next: Option<String>,
}

/// Returns a page of leases.
async fn leases(gateway: &Gateway, mut parameters: Parameters) -> Result<HttpReply, Problem> {
    let from = match parameters.take("from") {
        Some(id) => {
            let text = String::from_utf8_lossy(&id);
            let bad = |_| "`from`: a lease id is 1 to 16 hexadecimal digits".to_owned();
            u64::from_str_radix(&text, 16).map_err(bad)?
        }
        None => 0,
    };
    let limit = limit(&mut parameters)?;
    let is_readable_only = parameters.take_flag("readable")?;
    parameters.finish()?;
    let request = LeasesRequest { from, limit, keys: true, consistency: Consistency::Linearizable };
    let page = if limiting_rights(gateway, is_readable_only).await?.reads_all() {
        gateway.leases(request).await?
    } else {
        leases_with_readable_keys(gateway, request).await?
    };
    let leases = page.leases.iter().map(lease).collect();
    let next = page.next.map(lease_id);
    Ok(reply::json(StatusCode::OK, &Leases { rev: page.at.revision, leases, next }))
}

/// Returns a page of leases without the keys that the client may not read. Every user may see the rest.
async fn leases_with_readable_keys(gateway: &Gateway, request: LeasesRequest) -> Result<LeasesReply, Error> {
    // The node would refuse the client the whole page for one such key.
    let port = RequestContext { login: Caller::Root.into(), ..gateway.context() };
    let mut page = gateway.node.leases(port, request).await?;
    // The rights are read last, so that the page has no key that was written after the client lost its right.
    let rights = Rights::of_client(gateway).await?;
    for lease in &mut page.leases {
        lease.keys.retain(|key| rights.may_read(key));
    }
    Ok(page)
}

fn lease(lease: &Lease) -> ListedLease<'_> {
    ListedLease {
        lease: lease_id(lease.lease),
        ttl_ms: lease.ttl_ms,
        left_ms: lease.left_ms,
        count: lease.count,
        keys: lease.keys.iter().take(LEASE_KEYS_MAX).map(|key| KeyObject::new(key, None)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_ends_between_two_characters() {
        let long = "é".repeat(200);
        assert_eq!(preview(long.as_bytes()).len(), PREVIEW_SIZE_MAX);
        let shifted = format!("a{long}");
        assert_eq!(preview(shifted.as_bytes()), &shifted.as_bytes()[..PREVIEW_SIZE_MAX - 1]);
        assert_eq!(preview(&[0xff; 300]).len(), PREVIEW_SIZE_MAX);
        assert_eq!(preview(b"short"), b"short");
    }
}
