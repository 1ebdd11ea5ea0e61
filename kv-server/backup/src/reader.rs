//! Records of a chain in their order, up to a state. It holds a few parts in memory, however long the chain is.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use kv_server_machine::record::Record;

use crate::archive::{Archive, MemoryCharge};
use crate::chains::artifact::Artifact;
use crate::chains::catalogue::{Chain, Until};
use crate::chains::clock;
use crate::error::Error;
use crate::format::name::{Kind, Position};

/// Records of one part.
#[derive(Debug)]
pub struct Batch {
    /// They belong to the full snapshot, and not to the changes after it.
    pub is_full: bool,
    /// Records that are new and not beyond the requested state, without [`Record::Step`].
    pub records: Vec<Record>,
}

/// State after the records that were read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// Revision of the last change of keys.
    pub revision: u64,
    /// Time of the last change or of the full snapshot, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

/// Reader of a chain.
pub struct Reader {
    archive: Archive,
    /// List of the last batch, which the caller holds until it asks for the next one.
    batch_memory: MemoryCharge,
    parts: BoxStream<'static, Result<Downloaded, Error>>,
    until: Until,
    /// End of the last piece that was read whole. A segment may repeat changes up to it.
    known: Position,
    reached: Reached,
    /// State with the latest time so far. The full snapshot counts, because a clock may go back right after it.
    latest: Reached,
    /// The present revision or step was read before.
    is_repeated: bool,
    is_done: bool,
}

/// Part of a piece, before its download.
struct Wanted {
    name: String,
    size: u64,
    key_id: String,
    is_full: bool,
    /// Last revision of the piece, and the time of its upload.
    uploaded: Reached,
    /// End of the piece, if this is its last part.
    end: Option<Position>,
}

struct Downloaded {
    part: Wanted,
    content: Bytes,
}

impl Reader {
    /// Starts to read a chain of a [`Catalogue`](crate::Catalogue).
    ///
    /// # Errors
    /// Fails if a part is not listed.
    pub fn new(archive: &Archive, chain: &Chain, until: Until) -> Result<Self, Error> {
        assert_eq!(chain.full.kind, Kind::Full, "a chain begins with a full snapshot");
        assert!(
            chain.segments.iter().all(|segment| segment.run.is_none()),
            "a proof has listed all segments"
        );
        let mut wanted = Vec::new();
        for artifact in [&chain.full].into_iter().chain(&chain.segments) {
            wanted.extend(parts_of(artifact)?);
        }
        let source = archive.clone();
        let download = move |part: Wanted| {
            let archive = source.clone();
            async move {
                let content = archive.get(&part.name, part.size, &part.key_id).await?.records;
                Ok(Downloaded { part, content })
            }
        };
        let snapshot = Reached { revision: chain.full.end.revision, time_ms: chain.full.time_ms };
        Ok(Self {
            archive: archive.clone(),
            batch_memory: archive.charge(0),
            parts: stream::iter(wanted).map(download).buffered(archive.downloads_max).boxed(),
            until,
            known: chain.full.end,
            reached: snapshot,
            latest: snapshot,
            is_repeated: false,
            is_done: false,
        })
    }

    /// Returns the state after the records so far.
    pub fn reached(&self) -> Reached {
        self.reached
    }

    /// Returns the next records, or `None` once the requested state is reached.
    ///
    /// # Errors
    /// Fails if the target does, or if a part is missing or damaged.
    pub async fn next(&mut self) -> Result<Option<Batch>, Error> {
        let next = if self.is_done { None } else { self.parts.next().await };
        let Some(downloaded) = next else {
            // The last changes may then have been made after the requested time.
            if matches!(self.until, Until::TimeMs(_))
                && clock::has_fallen(self.latest.time_ms, self.reached.time_ms)
            {
                return Err(clock::ambiguity(self.latest.revision, self.reached.revision));
            }
            return Ok(None);
        };
        let Downloaded { part, mut content } = downloaded?;
        let mut records = Vec::new();
        while !content.is_empty() && !self.is_done {
            let record =
                Record::decode(&mut content).ok_or_else(|| Error::newer(&part.name, "an unknown record"))?;
            if part.is_full || self.accept(&record, &part)? {
                records.push(record);
            }
        }
        if let Some(end) = part.end.filter(|_| !self.is_done) {
            if self.reached.revision != end.revision {
                return Err(self.lacks_revision(&part.name));
            }
            assert!(self.known <= end, "a chain goes back from {:?} to {end:?}", self.known);
            self.known = end;
        }
        self.batch_memory = self.archive.charge(records.capacity() * size_of::<Record>());
        Ok(Some(Batch { is_full: part.is_full, records }))
    }

    /// Follows a record of a segment. Returns whether it is passed on.
    fn accept(&mut self, record: &Record, part: &Wanted) -> Result<bool, Error> {
        let (time_ms, is_after_revision) = match *record {
            Record::Revision { revision, time_ms } => {
                self.is_repeated = revision <= self.known.revision;
                (time_ms, true)
            }
            Record::Step { index, time_ms, is_late } => {
                self.is_repeated = index <= self.known.index;
                (time_ms, is_late)
            }
            _ => return Ok(!self.is_repeated),
        };
        if self.is_repeated {
            return Ok(false);
        }
        self.is_done = match self.until {
            Until::Latest => false,
            Until::Revision(revision) => is_after_revision && self.reached.revision == revision,
            Until::TimeMs(until_ms) => is_after_revision && time_ms > until_ms,
        };
        if self.is_done {
            // A change cannot be later than its upload, so those after it may still be before the requested time.
            if matches!(self.until, Until::TimeMs(_)) && clock::has_fallen(time_ms, part.uploaded.time_ms) {
                return Err(clock::ambiguity(self.reached.revision, part.uploaded.revision));
            }
            return Ok(false);
        }
        self.reached.time_ms = time_ms;
        let Record::Revision { revision, .. } = *record else { return Ok(false) };
        if revision != self.reached.revision + 1 {
            return Err(self.lacks_revision(&part.name));
        }
        self.reached.revision = revision;
        if time_ms >= self.latest.time_ms {
            self.latest = self.reached;
        }
        Ok(true)
    }

    fn lacks_revision(&self, object: &str) -> Error {
        Error::damaged(object, format!("does not continue revision {}", self.reached.revision))
    }
}

fn parts_of(artifact: &Artifact) -> Result<Vec<Wanted>, Error> {
    let parts = artifact.parts().map_err(|name| Error::damaged(&name, "is missing"))?;
    let is_full = artifact.kind == Kind::Full;
    let uploaded = Reached { revision: artifact.end.revision, time_ms: artifact.time_ms };
    let wanted =
        |(name, size)| Wanted { name, size, uploaded, key_id: artifact.key_id.clone(), is_full, end: None };
    let mut parts: Vec<Wanted> = parts.into_iter().map(wanted).collect();
    parts.last_mut().expect("a piece has a last part").end = Some(artifact.end);
    Ok(parts)
}
