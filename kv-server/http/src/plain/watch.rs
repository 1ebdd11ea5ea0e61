//! `/watch/PREFIX`: changes as server-sent events.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use hyper::StatusCode;
use hyper::body::Frame;
use hyper::http::request::Parts;
use kv_client::api::{At, Change, KeyRange, KvError};
use kv_server_node::local::Subscription;
use kv_server_node::types::Error;
use kv_server_node::types::watch::{Page, Update, Watch};
use rpc_core::runtime::BoxFuture;

use super::outcome::{error, refused};
use super::{event_id, text};
use crate::request::events::{Format, Sender, fragments};
use crate::request::gateway::{Gateway, WatchPermit};
use crate::request::query::Parameters;
use crate::request::reply::{self, HttpReply, Type};

/// Time between two comments. They show proxies that the answer is in use, and the port that the client is still there.
const COMMENT_INTERVAL: Duration = Duration::from_secs(3);

/// Returns the changes of all keys with a prefix.
pub(super) async fn watch(
    gateway: &Arc<Gateway>,
    prefix: Bytes,
    parts: &Parts,
    mut parameters: Parameters,
) -> Result<HttpReply, String> {
    let given = parameters.take("after").map(|id| position(&id)).transpose()?;
    parameters.finish()?;
    // A client that connects again repeats its URL, and adds the id of the last event that it got.
    let mut ids = parts.headers.get_all("last-event-id").iter().filter(|id| !id.is_empty());
    let last = ids.next().map(|id| position(id.as_bytes())).transpose()?;
    if ids.next().is_some() {
        return Err("the header last-event-id is given twice".to_owned());
    }
    let after = last.or(given);

    let keys = KeyRange::of_prefix(prefix);
    let Some(permit) = gateway.reserve_watch(&keys) else {
        return Ok(error(StatusCode::SERVICE_UNAVAILABLE, "busy", "too many watches; try again later"));
    };
    let (subscription, cluster) = match begin(gateway, keys, after).await {
        Ok(begun) => begun,
        Err(Error::Store(KvError::ForeignCluster { cluster })) => {
            let message = format!("this revision is not one of cluster {cluster:032x}: read the keys again");
            return Ok(error(StatusCode::GONE, "foreign_cluster", &message));
        }
        Err(refusal) => return Ok(refused(&refusal)),
    };
    let events = Box::new(Events {
        gateway: Arc::clone(gateway),
        sender: Sender::new(subscription, Arc::clone(&gateway.page_cache), encode),
        cluster,
        closing: Some(closing(gateway)),
        comment_timer: gateway.runtime.sleep(COMMENT_INTERVAL),
        _permit: permit,
    });
    let chunks = stream::unfold(events, |mut events| async {
        let chunk = events.next().await.transpose()?;
        Some((chunk.map(Frame::data).map_err(io::Error::other), events))
    });
    Ok(reply::unbuffered(reply::frames(Type::Events, fragments(gateway.answer_memory(), chunks))))
}

/// Parses the place after which a watch begins.
fn position(id: &[u8]) -> Result<At, String> {
    let id = String::from_utf8_lossy(id);
    event_id::parse(&id)
        .ok_or_else(|| "the start of the watch is neither a revision nor the id of an event".to_owned())
}

/// Subscribes to the changes after a revision, and returns the id of the cluster too.
async fn begin(gateway: &Gateway, keys: KeyRange, after: Option<At>) -> Result<(Subscription, u128), Error> {
    keys.check()?;
    let mut subscription = gateway.subscribe().await?;
    let has_caught_up = subscription.catch_up().await;
    let cluster = gateway.node.view().await?.cluster;
    if let Some(At { cluster: named, revision }) = after {
        // A revision that this cluster has not reached was given by another one.
        let is_ahead = has_caught_up && revision > subscription.revision();
        let mut other = named.filter(|named| *named != cluster);
        if other.is_some() {
            // The revisions of a source continue in its follower.
            let relations = gateway.node.follow_status(false).await?;
            let source =
                relations.following.map(|it| it.cluster).or_else(|| relations.switched.map(|it| it.cluster));
            other = other.filter(|other| Some(*other) != source);
        }
        if is_ahead || other.is_some() {
            return Err(KvError::ForeignCluster { cluster }.into());
        }
    }
    let start = after.map(|at| at.revision.saturating_add(1));
    subscription.add(0, Watch { keys, start, ..Watch::default() }).await?;
    Ok((subscription, cluster))
}

/// Completes when the port is closed. Until then, it keeps the client's token in use.
fn closing(gateway: &Gateway) -> BoxFuture<()> {
    let (closing, removed) = (gateway.closing(), gateway.user_removed());
    Box::pin(async {
        let removed = async {
            // The watch itself is denied then, which is the last event.
            removed.await;
            pending().await
        };
        tokio::select! {
            biased;
            () = closing => {}
            () = removed => {}
        }
    })
}

/// Open stream of events.
struct Events {
    gateway: Arc<Gateway>,
    sender: Sender,
    cluster: u128,
    /// `None` once the last event is added.
    closing: Option<BoxFuture<()>>,
    comment_timer: BoxFuture<()>,
    _permit: WatchPermit,
}

impl Events {
    /// Returns the next bytes, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(chunk) = self.sender.next_chunk().await? {
                return Ok(Some(chunk));
            }
            let Some(closing) = &mut self.closing else { return Ok(None) };
            let update = tokio::select! {
                biased;
                () = closing => return Ok(None),
                update = self.sender.subscription.update() => update,
                () = &mut self.comment_timer => {
                    self.comment_timer = self.gateway.runtime.sleep(COMMENT_INTERVAL);
                    return Ok(Some(":\n\n".into()));
                }
            };
            let added = match update {
                Update::Changes { pages, .. } => self.add(&pages).await,
                Update::Progress(_) => Ok(()),
                Update::Ended { error, .. } => Err(error),
            };
            if let Err(error) = added {
                self.sender.add_text(text::last_event(error.code(), &error.to_string()));
                self.closing = None;
            }
        }
    }

    async fn add(&mut self, pages: &[Page]) -> Result<(), Error> {
        for (index, page) in pages.iter().enumerate() {
            let format = Format::Events { cluster: self.cluster, is_continued: index + 1 < pages.len() };
            if index == 0 {
                // If the changes are gone, the stream can still say so.
                self.sender.prepare(*page, format).await?;
            }
            self.sender.add_page(*page, format);
        }
        Ok(())
    }
}

fn encode(format: Format, changes: Vec<Change>) -> Vec<u8> {
    let Format::Events { cluster, is_continued } = format else {
        unreachable!("a stream of events adds pages of no other format")
    };
    text::events(&changes, cluster, is_continued).into_bytes()
}
