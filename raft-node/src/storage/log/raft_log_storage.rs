//! openraft's log store: the log and the vote, on the journal and sled.

use futures_util::Stream;
use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use std::collections::VecDeque;
use std::io;
use std::ops::RangeBounds;
use std::sync::atomic::Ordering;

use super::{CHUNK_COUNT, Events, LogStore, READ_SIZE_MAX, Work, count, encode_meta, ends, record};
use crate::plant;
use crate::types::TypeConfig;

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + std::fmt::Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let (start, stop) = ends(&range);
        self.load_entries(start..stop, usize::MAX).await
    }

    /// Returns the vote. A vote from before the start is reported as uncommitted.
    ///
    /// openraft would otherwise refuse all candidates for a whole lease from its own start, even if the leader
    /// is known to be gone. [`RestartGuard`](crate::consensus::lease::RestartGuard) keeps that promise instead.
    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<TypeConfig>>> {
        let log = self.log();
        let mut vote = log.vote;
        if let Some(vote) = &mut vote
            && !log.has_voted_since_start
        {
            vote.committed = false;
        }
        Ok(vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let entries = self.load_entries(start..end, READ_SIZE_MAX).await?;
        // openraft assumes that the first returned entry is at `start`. If a purge removed it in the
        // meantime, a later first entry would cause a gap in a follower's log. With an empty result, openraft
        // sends a snapshot instead.
        let begins_there = entries.first().is_some_and(|first| first.index() == start);
        Ok(if begins_there { entries } else { Vec::new() })
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<EntryOf<TypeConfig>>> + Send
    where
        RB: RangeBounds<u64> + Clone + std::fmt::Debug + Send,
    {
        let log = self.clone();
        let (start, stop) = ends(&range);
        let chunk = VecDeque::new();
        Box::pin(futures_util::stream::unfold(
            (log, start, chunk),
            move |(log, mut next, mut chunk)| async move {
                if chunk.is_empty() && next < stop {
                    match log
                        .load_entries(next..stop.min(next.saturating_add(CHUNK_COUNT)), READ_SIZE_MAX)
                        .await
                    {
                        Ok(entries) => chunk.extend(entries),
                        Err(error) => return Some((Err(error), (log, stop, chunk))),
                    }
                }
                let entry = chunk.pop_front()?;
                next = entry.index() + 1;
                Some((Ok(entry), (log, next, chunk)))
            },
        ))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = self.log();
        Ok(LogState { last_purged_log_id: log.purged, last_log_id: log.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> io::Result<()> {
        if !plant::VOTE_NOT_SAVED.is_planted() {
            {
                let mut log = self.log();
                assert!(log.vote <= Some(*vote), "a vote never goes back");
                log.write_vote(&*self.shared.disk.store, vote)?;
                log.vote = Some(*vote);
                log.has_voted_since_start = true;
            }
            self.prepare_vote(vote).await?;
        }
        let mut log = self.log();
        assert!(
            log.vote_record.holds(vote) || plant::VOTE_NOT_SAVED.is_planted(),
            "no vote is acknowledged before it is synced"
        );
        log.vote_saved = Some(*vote);
        // openraft saves each vote once: for a candidate, and when that candidate has become the leader.
        let Events { elections, leader_changes, .. } = &mut log.events;
        *(if vote.committed { leader_changes } else { elections }) += 1;
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        // Written with the next entries or at shutdown, because an older value is also valid.
        let mut log = self.log();
        debug_assert!(log.committed <= committed, "a committed entry stays committed");
        log.committed = committed;
        self.shared.committed.store(count(committed), Ordering::Relaxed);
        self.shared.timings.committed(count(committed));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<TypeConfig>>> {
        Ok(self.log().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + Send,
        I::IntoIter: Send,
    {
        {
            let mut log = self.log();
            log.write_pending(&*self.shared.disk.store)?;
            for mut entry in entries {
                let (index, last) = (entry.index(), log.last.map(|last| last.index));
                if last.is_some_and(|last| index != last + 1) {
                    return Err(io::Error::other(format!("entry {index} does not follow entry {last:?}")));
                }
                let size = record::write(&*self.shared.disk.store, &mut entry)?;
                log.push(entry, size);
            }
            log.check();
        }
        // The callback runs after the next sync. Only then does openraft count this node towards a majority.
        self.submit(Work::Appended(callback)).await
    }

    /// Removes entries that a new leader does not have. They were never committed, so the state is not affected.
    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        let mut log = self.log();
        let keep = last.map_or(0, |last| last.index + 1) + u64::from(plant::TRUNCATE_SHORT.is_planted());
        let end = log.last.map_or(0, |last| last.index + 1);
        if keep >= end {
            return Ok(());
        }
        record::remove_from(&*self.shared.disk.store, keep)?;
        (keep..end).for_each(|_| log.pop());
        log.last = last.max(log.purged);
        log.check();
        Ok(())
    }

    async fn purge(&mut self, purged: LogIdOf<TypeConfig>) -> io::Result<()> {
        let saved = self.shared.saved.get().map(|saved| saved.load(Ordering::Relaxed));
        if let Some(saved) = saved.filter(|saved| purged.index >= *saved) {
            let what = format!("entry {} may not be purged: {saved} entries are saved", purged.index);
            return Err(io::Error::other(what));
        }
        let mut log = self.log();
        // The record is written before the entries are removed. Entries that remain after a crash are removed
        // at the next start.
        encode_meta(&*self.shared.disk.store, record::PURGED, &purged)?;
        record::remove_below(&*self.shared.disk.store, purged.index + 1)?;
        log.purged = Some(purged);
        if log.last < Some(purged) {
            log.last = Some(purged);
            log.tail.clear();
            log.tail_size = 0;
        }
        let kept = log.last.map_or(0, |last| last.index) - purged.index;
        while log.tail.len() as u64 > kept {
            log.forget_oldest();
        }
        log.check();
        Ok(())
    }
}
