//! The source's revisions, from its feed to this cluster's log.
//!
//! Small revisions share a step. A large one goes to the pile in parts, and is then applied by one step. The feed is read
//! only while no step is on its way, so the memory does not grow with the lag.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use kv_server_machine::record::Record;
use kv_server_machine::record::replay::version_of;
use kv_server_machine::standby::{Part, Step};
use kv_server_machine::{row_key, rows_of};
use raft_node::machine::{RowSet, VersionsRead};
use raft_types::Tip;

use super::work::{CHUNK_COUNT_MAX, CHUNK_SIZE_MAX, Chunk, Stop, Work, size_of};
use crate::standby::source::{Changes, Feed, SourceError};

/// Applies the source's revisions until something fails.
pub(crate) async fn stream(work: &Work<'_>) -> Result<Infallible, Stop> {
    let first = work.replicator.revision();
    let mut feed = work.source.changes(first);
    let mut stream =
        Stream { work, first, applied: first, last: first, batch: Chunk::default(), open: None, tip: None };
    loop {
        let changes = stream.next_changes(feed.as_mut()).await?;
        stream.tip = work.tip_of_changes(&changes.lineage).await?;
        if changes.records.iter().any(|record| matches!(record, Record::Key(_))) {
            work.wait_for_memory().await;
        }
        for record in changes.records {
            stream.add(record).await?;
        }
        if changes.is_whole {
            stream.end_revision().await?;
        }
        stream.flush().await?;
    }
}

struct Stream<'a> {
    work: &'a Work<'a>,
    /// Revision at which the feed has begun. Its changes are only compared.
    first: u64,
    /// Newest revision in the log.
    applied: u64,
    /// Newest revision in the log or in `batch`.
    last: u64,
    /// Whole revisions for the next step.
    batch: Chunk,
    open: Option<Open>,
    /// Command of the source's log that has all changes so far.
    tip: Option<Tip>,
}

/// Revision of which more changes may follow.
struct Open {
    revision: u64,
    /// Changes that are not in the pile.
    records: Vec<Record>,
    size: usize,
    /// Number of its parts in the pile.
    part_count: u64,
    /// Keys that these parts put.
    put_keys: BTreeSet<Bytes>,
}

impl Stream<'_> {
    /// Waits for the feed. That notices a member which does not answer, but not a connection which has gone silent.
    async fn next_changes(&self, feed: &mut dyn Feed) -> Result<Changes, Stop> {
        let runtime = &self.work.replicator.runtime;
        let stalled = async {
            let mut behind_since = None;
            loop {
                runtime.sleep(CHECK_INTERVAL).await;
                match self.work.head().await {
                    Ok(head) if head.revision <= self.applied => self.work.note_progress(),
                    Ok(_)
                        if runtime.now() - *behind_since.get_or_insert_with(|| runtime.now())
                            < STALL_TIME => {}
                    Ok(_) => {
                        return SourceError::Unavailable("the source does not send its changes".to_owned())
                            .into();
                    }
                    Err(stop) => return stop,
                }
            }
        };
        tokio::select! {
            biased;
            changes = feed.next() => Ok(changes?),
            stop = stalled => Err(stop),
        }
    }

    async fn add(&mut self, record: Record) -> Result<(), Stop> {
        if let Record::Revision { revision, .. } = record {
            self.end_revision().await?;
            self.open = Some(Open {
                revision,
                records: Vec::new(),
                size: 0,
                part_count: 0,
                put_keys: BTreeSet::new(),
            });
            return Ok(());
        }
        let no_revision =
            || SourceError::Refused("the source has sent a change without a revision".to_owned());
        let mut open = self.open.take().ok_or_else(no_revision)?;
        if open.revision <= self.first {
            self.compare(open.revision, &record)?;
        } else {
            if let Record::Key(key) = &record {
                self.work.check_fit(key).await?;
            }
            let size = size_of(&record);
            if !open.records.is_empty()
                && (open.records.len() == CHUNK_COUNT_MAX || open.size + size > CHUNK_SIZE_MAX)
            {
                self.staging(&mut open).await?;
            }
            open.size += size;
            open.records.push(record);
        }
        self.open = Some(open);
        Ok(())
    }

    /// Checks that a change of the revision at which the feed has begun is one that this cluster has.
    fn compare(&self, revision: u64, record: &Record) -> Result<(), Stop> {
        let is_same = self.work.replicator.node.look(|rows, _| match record {
            Record::Key(key) => {
                let row = row_key(&key.key);
                match rows.version(&row, self.first) {
                    Some(own) => Ok(own == version_of(key) && rows.version_value(&row, &own)? == key.value),
                    // The same transaction may have deleted it again.
                    None => Ok(rows.versions(&row).first().is_some_and(|last| last.revision == revision)),
                }
            }
            Record::Deleted(key) => {
                Ok(rows.version(&row_key(key), self.first).is_none_or(|own| own.created == revision))
            }
            _ => std::io::Result::Ok(false),
        })?;
        if is_same && revision == self.first {
            return Ok(());
        }
        Err(Stop::Diverged(format!("the source's revision {revision} is not the one that was copied")))
    }

    async fn end_revision(&mut self) -> Result<(), Stop> {
        let Some(mut open) = self.open.take().filter(|open| open.revision > self.first) else {
            return Ok(());
        };
        let revision = open.revision;
        if open.part_count > 0 {
            self.staging(&mut open).await?;
            if let Some(tip) = self.tip {
                self.work.step(Step::SourceTip(tip)).await?;
            }
            self.work
                .step(Step::ApplyStaged { after: self.applied, revision, count: open.part_count })
                .await?;
            self.applied = revision;
        } else {
            if self.batch.is_too_full_for(1 + open.records.len(), open.size) {
                self.flush().await?;
            }
            self.batch.add(&Record::Revision { revision, time_ms: 0 });
            for record in &open.records {
                self.batch.add(record);
            }
        }
        self.last = revision;
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Stop> {
        if !self.batch.is_empty() {
            self.work
                .step(Step::Apply { after: self.applied, records: self.batch.take(), tip: self.tip })
                .await?;
            self.applied = self.last;
            self.work.note_progress();
        }
        Ok(())
    }

    /// Moves the changes of a large revision to the pile.
    async fn staging(&mut self, open: &mut Open) -> Result<(), Stop> {
        // Its deletes are compared with the revision before it.
        self.flush().await?;
        let records = std::mem::take(&mut open.records);
        open.size = 0;
        let deletes = self.work.replicator.node.look(|rows, _| {
            (rows.span().newest == self.applied).then(|| as_deletes(rows, &records, &open.put_keys)).flatten()
        });
        let part = deletes.unwrap_or_else(|| {
            let mut chunk = Chunk::default();
            for record in &records {
                chunk.add(record);
                if let Record::Key(key) = record {
                    // The record shares the memory of a whole message.
                    open.put_keys.insert(Bytes::copy_from_slice(&key.key));
                }
            }
            Part::Records(chunk.take())
        });
        self.work.step(Step::Stage { number: open.part_count, part }).await?;
        open.part_count += 1;
        Ok(())
    }
}

/// Returns the records as one range, if they delete all of its keys in their order, or all that have one lease. The
/// machine removes such a range without writing a row for each key.
fn as_deletes(rows: &dyn VersionsRead, records: &[Record], put_keys: &BTreeSet<Bytes>) -> Option<Part> {
    let keys: Vec<&Bytes> = records
        .iter()
        .map(|record| if let Record::Deleted(key) = record { Some(key) } else { None })
        .collect::<Option<_>>()?;
    let (first, last) = ((*keys.first()?).clone(), (*keys.last()?).clone());
    // The range would also remove what the revision has put before, which `rows` does not have yet.
    if put_keys.range(first.clone()..).next().is_some_and(|put| *put <= last) {
        return None;
    }
    let bounds = rows_of(&first, Some(&[&last, &[0][..]].concat()));
    let lease = rows.version(&bounds.from, rows.span().newest)?.tag;
    let has_these = |tag: Option<u64>| {
        let mut expected = keys.iter();
        let mut is_same = true;
        rows.each_key_in(&RowSet { from: bounds.from.clone(), to: bounds.to.clone(), tag }, &mut |row| {
            is_same = expected.next().is_some_and(|key| row[1..] == key[..]);
            if is_same { std::ops::ControlFlow::Continue(()) } else { std::ops::ControlFlow::Break(()) }
        });
        is_same && expected.next().is_none()
    };
    if has_these(None) {
        return Some(Part::Deletes { first, last, lease: None });
    }
    (lease != 0 && has_these(Some(lease))).then_some(Part::Deletes { first, last, lease: Some(lease) })
}

/// Time without changes after which the source is asked for its revision.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the feed may lack changes that the source has. etcd loads all of them before it sends the first, and
/// another attempt would only make it begin again.
const STALL_TIME: Duration = Duration::from_secs(120);
