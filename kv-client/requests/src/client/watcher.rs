//! The loop of long polls that all kinds of watches share. It waits through outages, and survives canceled waits.

use std::mem;
use std::time::Duration;

use super::large_revision::LargeRevision;
use super::resumable::Resumable;
use super::waiting::Position;
use crate::api::{At, KeyRange};
use crate::client::Client;
use crate::outcome::Refusal;

/// Pause after a request that no node has served. Most have already taken the client's timeout.
const OUTAGE_PAUSE: Duration = Duration::from_millis(200);

/// Request by which one kind of watch gets its changes.
pub(super) trait LongPoll: Copy + Send + Sync + 'static {
    type Change: Send + 'static;

    /// Returns the changes after a revision, and the revision up to which they are complete.
    fn fetch(
        self,
        cursor: &mut Cursor,
        after: At,
        wait_ms: u32,
    ) -> impl Future<Output = Result<(Vec<Self::Change>, At), Refusal>> + Send;
}

/// State that the requests of a watch work on.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) client: Client,
    pub(super) keys: KeyRange,
    pub(super) large: LargeRevision,
    position: Position,
}

/// Watch of a range of keys.
#[derive(Debug)]
pub(super) struct Watcher<P: LongPoll> {
    request: P,
    cursor: Cursor,
    outages: Outages,
    /// Call that `pending` belongs to.
    wait: Wait,
    pending: Resumable<Fetched<P::Change>>,
}

/// Result of a call, with the parts that it has received if it has failed.
type Fetched<C> = (Result<Vec<C>, Refusal>, LargeRevision);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    UntilChange,
    Millis(u32),
}

/// Reaction to a request that no node has served within the client's timeout.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outages {
    Wait { is_logged: bool },
    Fail,
}

impl Outages {
    pub(crate) const WAIT: Self = Self::Wait { is_logged: false };

    /// Pauses before the next request, or returns the refusal if there is none.
    pub(crate) async fn pause(&mut self, client: &Client, refusal: Refusal) -> Result<(), Refusal> {
        let Self::Wait { is_logged } = self else { return Err(refusal) };
        if refusal.is_final() {
            return Err(refusal);
        }
        if !mem::replace(is_logged, true) {
            tracing::warn!(%refusal, "a watch waits for the cluster");
        }
        client.runtime().sleep(OUTAGE_PAUSE).await;
        Ok(())
    }
}

impl<P: LongPoll> Watcher<P> {
    pub(super) fn new(request: P, client: Client, keys: KeyRange, after: At) -> Self {
        let cursor = Cursor { client, keys, large: LargeRevision::default(), position: Position::new(after) };
        Self {
            request,
            cursor,
            outages: Outages::WAIT,
            wait: Wait::UntilChange,
            pending: Resumable::default(),
        }
    }

    pub(super) fn outage_timeout(self, timeout: Duration) -> Self {
        let mut watcher = self.clone();
        watcher.cursor.client = self.cursor.client.with_timeout(timeout);
        watcher.outages = Outages::Fail;
        watcher
    }

    /// Returns the revision up to which every change was returned.
    pub(super) fn at(&self) -> At {
        self.cursor.position.get()
    }

    /// Waits for the next changes.
    pub(super) async fn next(&mut self) -> Result<Vec<P::Change>, Refusal> {
        self.run(Wait::UntilChange).await
    }

    /// Waits for changes for at most `wait_ms`, and not through an outage.
    pub(super) async fn poll(&mut self, wait_ms: u32) -> Result<Vec<P::Change>, Refusal> {
        self.run(Wait::Millis(wait_ms)).await
    }

    async fn run(&mut self, wait: Wait) -> Result<Vec<P::Change>, Refusal> {
        self.cursor.keys.check()?;
        if mem::replace(&mut self.wait, wait) != wait {
            self.pending = Resumable::default();
        }

        let (request, outages) = (self.request, self.outages);
        let start = || {
            let Cursor { client, keys, large, position } = &mut self.cursor;
            let mut cursor = Cursor {
                client: client.clone(),
                keys: keys.clone(),
                large: mem::take(large),
                position: position.clone(),
            };
            async move {
                let changes = match wait {
                    Wait::UntilChange => cursor.until_change(request, outages).await,
                    Wait::Millis(wait_ms) => cursor.ask(request, wait_ms).await,
                };
                (changes, cursor.large)
            }
        };
        let (changes, large) = self.pending.resume_or(start).await;
        self.cursor.large = large;
        changes
    }
}

impl<P: LongPoll> Clone for Watcher<P> {
    fn clone(&self) -> Self {
        let Cursor { client, keys, .. } = &self.cursor;
        Self { outages: self.outages, ..Self::new(self.request, client.clone(), keys.clone(), self.at()) }
    }
}

impl Cursor {
    async fn until_change<P: LongPoll>(
        &mut self,
        request: P,
        outages: Outages,
    ) -> Result<Vec<P::Change>, Refusal> {
        let mut outage = outages;
        loop {
            let answer = match self.client.poll_turn(&self.keys, &self.position).await {
                Ok(turn) => self.ask(request, turn.wait_ms).await,
                Err(refusal) => Err(refusal),
            };
            match answer {
                Ok(changes) if changes.is_empty() => outage = outages,
                Ok(changes) => return Ok(changes),
                Err(refusal) => outage.pause(&self.client, refusal).await?,
            }
        }
    }

    async fn ask<P: LongPoll>(&mut self, request: P, wait_ms: u32) -> Result<Vec<P::Change>, Refusal> {
        if wait_ms > 0 && self.position.get().cluster.is_none() {
            // The answer names the cluster. A later one that took its place must not continue this watch,
            // even if it does so before there is any change.
            let changes = self.ask_once(request, 0).await?;
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
        self.ask_once(request, wait_ms).await
    }

    /// Moves the position behind the changes. The caller must return them without another wait, which could be canceled.
    async fn ask_once<P: LongPoll>(&mut self, request: P, wait_ms: u32) -> Result<Vec<P::Change>, Refusal> {
        let after = self.position.get();
        let (changes, reached) = request.fetch(self, after, wait_ms).await?;
        self.position.set(At { revision: after.revision.max(reached.revision), ..reached });
        Ok(changes)
    }
}
