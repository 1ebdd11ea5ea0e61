//! Requests for changes that watches of the same keys share. A change is then requested and received once,
//! however many clients wait for it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Shared, WeakShared};
use kv_client::api::{At, ChangesReply, ChangesRequest, Login};
use kv_port::{Asker, Error, Node};
use rpc_core::runtime::{BoxFuture, Instant};

use crate::previous;

/// Open requests for changes. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Feeds(Arc<Mutex<Open>>);

#[derive(Default)]
struct Open {
    feeds: BTreeMap<Watched, Feed>,
    /// Serial number of the last request.
    serial: u64,
}

/// Client, range of keys, and whether their previous values are requested.
type Watched = (Login, Bytes, Option<Bytes>, bool);
type Fetched = Result<Arc<ChangesReply>, Error>;

/// Open request. It ends when no watch waits for it.
struct Feed {
    serial: u64,
    after: At,
    begun: Instant,
    answer: WeakShared<BoxFuture<Fetched>>,
}

/// Time in which other watches can join a request. Later, its node may have failed.
const JOIN_TIME_MAX: Duration = Duration::from_millis(250);

impl Feeds {
    /// Returns the changes after a revision, or waits for some time. The answer may have no changes.
    pub(crate) async fn changes(
        &self,
        node: &Arc<dyn Node>,
        asker: Asker,
        request: ChangesRequest,
        now: Instant,
    ) -> Result<ChangesReply, Error> {
        let own = request.after;
        let (after, answer) = self.join(node, &asker, &request, now);
        match answer.await {
            Ok(reply) if reply.revision >= own.revision => {
                let mut reply = Arc::unwrap_or_clone(reply);
                reply.changes.retain(|change| change.revision > own.revision);
                Ok(reply)
            }
            Err(refusal) if after == own => Err(refusal),
            // The request was for earlier changes. They may be many, or forgotten.
            _ => previous::changes(&**node, &asker, request).await,
        }
    }

    /// Returns an open request that includes the changes of `request`, and the revision after which it
    /// begins. Sends `request` if there is none.
    fn join(
        &self,
        node: &Arc<dyn Node>,
        asker: &Asker,
        request: &ChangesRequest,
        now: Instant,
    ) -> (At, Shared<BoxFuture<Fetched>>) {
        let ChangesRequest { keys, after, previous, .. } = request.clone();
        let watched = (asker.login.clone(), keys.from, keys.to, previous);
        let mut open = self.lock();
        if let Some(feed) = open.feeds.get(&watched)
            && feed.after.cluster == after.cluster
            && feed.after.revision <= after.revision
            && now - feed.begun < JOIN_TIME_MAX
            && let Some(answer) = feed.answer.upgrade()
        {
            return (feed.after, answer);
        }
        open.serial += 1;
        let serial = open.serial;
        let place = Place { feeds: self.clone(), watched: watched.clone(), serial };
        let (node, asker, request) = (Arc::clone(node), asker.clone(), request.clone());
        let answer: BoxFuture<Fetched> = Box::pin(async move {
            let answer = previous::changes(&*node, &asker, request).await.map(Arc::new);
            drop(place);
            answer
        });
        let answer = answer.shared();
        // A watch that catches up does not take the place of the others.
        let is_newest = open.feeds.get(&watched).is_none_or(|feed| feed.after.revision <= after.revision);
        // It is open until it is polled.
        if let Some(weak) = answer.downgrade().filter(|_| is_newest) {
            open.feeds.insert(watched, Feed { serial, after, begun: now, answer: weak });
        }
        (after, answer)
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Place of an open request. It is free again when the request ends, or when no watch waits for it.
struct Place {
    feeds: Feeds,
    watched: Watched,
    serial: u64,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut open = self.feeds.lock();
        if open.feeds.get(&self.watched).is_some_and(|feed| feed.serial == self.serial) {
            open.feeds.remove(&self.watched);
        }
    }
}
