//! A copy of the source at one revision. Only what differs from the present keys goes through the log.

use std::time::Duration;

use bytes::Bytes;
use kv_server_machine::standby::{KeyTotals, NewCopy, Relations, Step};
use raft_types::Descent;

use super::continuity::{RecordsDigest, require_continuity};
use super::upkeep::copy_access;
use super::work::{Chunk, Stop, Work, size_of};
use crate::plant;
use crate::standby::difference::compare;
use crate::standby::memory_estimate::memory_shortage;

/// Makes a copy, or resumes an interrupted one, and waits until it is installed.
pub(crate) async fn copy(work: &Work<'_>) -> Result<(), Stop> {
    let staging = work.replicator.relations().staging;
    let (copy, count) = match &staging.copy {
        Some(copy) => (Some(copy), staging.count()),
        None => (None, 0),
    };
    match copy {
        Some(NewCopy { next: None, .. }) => {}
        Some(NewCopy { revision, next: Some(from), passed, .. }) => {
            Copying { work, revision: *revision, count, passed: *passed }.run(from.clone()).await?;
        }
        None => {
            let revision = first_revision(work).await?;
            work.step(Step::BeginCopy { revision }).await?;
            Copying { work, revision, count, passed: KeyTotals::default() }.run(Bytes::new()).await?;
        }
    }
    while work.standby()?.needs_copy {
        work.replicator.runtime.sleep(INSTALL_PAUSE).await;
    }
    Ok(())
}

/// Returns the revision of a first copy. It lies in the past, so that the history has the revisions at which the watches
/// of the source's clients resume.
async fn first_revision(work: &Work<'_>) -> Result<u64, Stop> {
    let head = work.head().await?;
    let wanted = head.revision.saturating_sub(LOOK_BACK).max(work.replicator.revision());
    Ok(work.source.first_kept(wanted).await?)
}

/// Fails unless this node has the memory for the keys that the source has now.
async fn require_present_fit(work: &Work<'_>) -> Result<(), Stop> {
    let revision = work.head().await?.revision;
    let mut keys = KeyTotals::default();
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let page = work.read_page(revision, &from).await?;
        for key in &page.keys {
            keys.add(&key.key);
        }
        next = page.next;
    }
    match memory_shortage(work.replicator, keys) {
        Some(reason) => Err(Stop::NoMemory(reason)),
        None => Ok(()),
    }
}

struct Copying<'a> {
    work: &'a Work<'a>,
    revision: u64,
    /// Number of parts in the pile.
    count: u64,
    /// Keys of the source that were compared.
    passed: KeyTotals,
}

impl Copying<'_> {
    async fn run(mut self, mut from: Bytes) -> Result<(), Stop> {
        let replicator = self.work.replicator;
        loop {
            let page = self.work.read_page(self.revision, &from).await?;
            for key in &page.keys {
                self.work.check_fit(key).await?;
            }
            let compared =
                replicator.node.load(|rows| compare(rows, rows.span().newest, &from, &page)).await?;
            if !compared.differences.is_empty() {
                self.leave_own_revision().await?;
            }
            let mut passed = self.passed;
            passed.add_all(compared.passed);
            // An installation cannot be stopped: a node that runs out of memory in it repeats it at every start.
            if memory_shortage(replicator, passed).is_some() {
                require_present_fit(self.work).await?;
                return Err(Stop::CopyAgain("the keys of an earlier revision need too much memory"));
            }
            let mut chunk = Chunk::default();
            for difference in compared.differences {
                let (key, record) = difference.into_record();
                if chunk.is_too_full_for(1, size_of(&record)) {
                    self.add(&mut chunk, Some(key)).await?;
                }
                chunk.add(&record);
            }
            self.passed = passed;
            let Some(next) = compared.next else {
                self.confirm(&chunk).await?;
                // The keys must not be served without the rights that protect them.
                copy_access(self.work).await?;
                return self.add(&mut chunk, None).await;
            };
            self.add(&mut chunk, Some(next.clone())).await?;
            self.work.note_progress();
            from = next;
        }
    }

    /// Fails unless the pile and `rest` may replace the present keys. This is the last step, because the source may have been
    /// replaced at any time before.
    async fn confirm(&self, rest: &Chunk) -> Result<(), Stop> {
        let work = self.work;
        let standby = work.standby()?;
        let head = work.head().await?;
        let is_proven =
            standby.source_tip.is_some_and(|tip| head.lineage.descent_of(tip) == Descent::Ancestor);
        let is_unordered = standby.has_copy && !standby.is_given_up;
        if is_unordered && !is_proven && !plant::SOURCE_TRUSTED.is_planted() {
            self.read_again(rest).await?;
        }
        match head.lineage.tip() {
            Some(tip) => work.step(Step::SourceTip(tip)).await,
            None => Ok(()),
        }
    }

    /// Checks a source that cannot prove its descent: its keys must continue the present ones, and be those that were copied.
    async fn read_again(&self, rest: &Chunk) -> Result<(), Stop> {
        let Self { work, revision, .. } = *self;
        let judged = require_continuity(work, revision).await?;
        let mut copied = RecordsDigest::default();
        for record in rest.records() {
            copied.add(&record);
        }
        for number in 0..self.count {
            let records =
                work.replicator.node.look(|rows, _| Relations::read(rows)?.staging.records(rows, number))?;
            for record in &records {
                copied.add(record);
            }
            // The same thread answers heartbeats.
            tokio::task::yield_now().await;
        }
        if copied != judged {
            return Err(Stop::CopyAgain("the source has given two different answers for one revision"));
        }
        Ok(())
    }

    /// Begins another copy if this one has the cluster's own revision, and the source has a later one. Otherwise keys would
    /// change without an event, and yet the watches of them would go on.
    async fn leave_own_revision(&self) -> Result<(), Stop> {
        let own = self.work.replicator.revision();
        if self.revision > own || self.work.head().await?.revision == own {
            return Ok(());
        }
        let revision = self.work.source.first_kept(own + 1).await?;
        self.work.step(Step::BeginCopy { revision }).await?;
        Err(Stop::Replanned)
    }

    /// Adds all differences before the key `next` to the pile.
    async fn add(&mut self, chunk: &mut Chunk, next: Option<Bytes>) -> Result<(), Stop> {
        let number = self.count;
        self.count += u64::from(!chunk.is_empty());
        self.work.step(Step::Copy { number, records: chunk.take(), next, passed: self.passed }).await
    }
}

/// Number of revisions before the present one that a first copy fetches, if the source has them. etcd loads all of them
/// again for each thousand that it sends.
const LOOK_BACK: u64 = 10_000;
/// Time between two checks whether the copy is installed.
const INSTALL_PAUSE: Duration = Duration::from_millis(50);
