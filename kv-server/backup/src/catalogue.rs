//! Pieces of one series as the target lists them, and the chains that they form.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use crate::archive::Archive;
use crate::error::Error;
use crate::name::{Kind, Label, Part, Position, Series};
use crate::record::Record;

/// Full snapshot or segment of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// Name with its folders. Each of its objects has this name, a dot and a suffix.
    pub path: String,
    /// Kind, and the beginning of a segment.
    pub kind: Kind,
    /// State to which it leads.
    pub end: Position,
    /// Uploader's wall clock when the cluster had reached `end`, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Public name of its key.
    pub key_id: String,
    /// Suffixes of its objects, with their sizes.
    pub(crate) objects: Vec<(String, u64)>,
}

impl Piece {
    /// Returns the size of its objects in bytes.
    pub fn size(&self) -> u64 {
        self.objects.iter().map(|(_, size)| size).sum()
    }

    /// Returns the state after which its changes begin. A full snapshot begins at its end.
    pub fn begin(&self) -> Position {
        match self.kind {
            Kind::Full => self.end,
            Kind::Changes(begin) => begin,
        }
    }

    /// Returns whether it is a segment with changes of keys, and not only of leases and users.
    pub fn has_revisions(&self) -> bool {
        self.begin().revision < self.end.revision
    }

    /// Reads the last part, and returns whether it is intact. The others were verified before the piece became
    /// visible, but its uploader may have died before it could verify this one.
    ///
    /// # Errors
    /// Fails if the target does, or does not hand out that part.
    pub async fn has_sound_end(&self, archive: &Archive) -> Result<bool, Error> {
        let Some((name, size)) = self.parts().unwrap_or_default().pop() else { return Ok(false) };
        Ok(self.read_if_intact(archive, &name, size).await?.is_some())
    }

    /// Returns its last [`Record::Revision`], unless a part from there on is damaged.
    ///
    /// # Errors
    /// Fails if the target does, or does not hand out a part.
    pub async fn last_revision(&self, archive: &Archive) -> Result<Option<Record>, Error> {
        self.last_revision_until(archive, u64::MAX).await
    }

    /// As [`Piece::last_revision`], among the revisions up to `max`.
    pub(crate) async fn last_revision_until(
        &self,
        archive: &Archive,
        max: u64,
    ) -> Result<Option<Record>, Error> {
        let is_wanted =
            |record: &Record| matches!(record, Record::Revision { revision, .. } if *revision <= max);
        // A large revision fills several parts.
        for (name, size) in self.parts().unwrap_or_default().into_iter().rev() {
            let Some(mut content) = self.read_if_intact(archive, &name, size).await? else { break };
            let records = std::iter::from_fn(|| Record::decode(&mut content));
            if let Some(last) = records.filter(is_wanted).last() {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    async fn read_if_intact(&self, archive: &Archive, name: &str, size: u64) -> Result<Option<Bytes>, Error> {
        match archive.get(name, size, &self.key_id).await {
            Ok(content) => Ok(Some(content)),
            Err(error @ (Error::Target(_) | Error::Unreadable { .. })) => Err(error),
            Err(Error::Damaged { .. } | Error::Unreachable(_)) => Ok(None),
        }
    }

    /// Returns whether the target still has the last part. This transfers one byte.
    pub async fn is_present(&self, archive: &Archive) -> bool {
        match self.parts().unwrap_or_default().pop() {
            Some((name, _)) => archive.probe(&name).await.is_ok(),
            None => false,
        }
    }

    /// Removes its objects.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn remove(&self, archive: &Archive) -> io::Result<()> {
        // Without its last part, the rest counts as unfinished and not as broken.
        let (last, others): (Vec<_>, Vec<_>) =
            self.objects.iter().partition(|(suffix, _)| suffix.ends_with(".end"));
        for (suffix, _) in last.into_iter().chain(others) {
            archive.delete(&format!("{}.{suffix}", self.path)).await?;
        }
        Ok(())
    }

    /// Returns the names and sizes of its parts in their order, or the name of the first one that is missing.
    pub(crate) fn parts(&self) -> Result<Vec<(String, u64)>, String> {
        let last = self.last_part().map_or(0, |part| part.number);
        let sizes: BTreeMap<&str, u64> =
            self.objects.iter().map(|(suffix, size)| (&suffix[..], *size)).collect();
        let mut parts = Vec::new();
        for number in 0..=last {
            let suffix = Part { number, is_last: number == last }.to_string();
            let name = format!("{}.{suffix}", self.path);
            match sizes.get(&suffix[..]) {
                Some(size) => parts.push((name, *size)),
                None => return Err(name),
            }
        }
        Ok(parts)
    }

    fn last_part(&self) -> Option<Part> {
        self.objects.iter().filter_map(|(suffix, _)| Part::parse(suffix)).find(|part| part.is_last)
    }
}

/// State that is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// Newest state in the backups.
    Latest,
    /// State right after the change with this revision.
    Revision(u64),
    /// State before the first change that is later than this time, in milliseconds since the Unix epoch.
    TimeMs(u64),
}

/// Full snapshot, and segments of which each continues the one before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// Full snapshot.
    pub full: Piece,
    /// Segments in their order. They may overlap.
    pub segments: Vec<Piece>,
}

impl Chain {
    /// Returns the last piece.
    pub fn last(&self) -> &Piece {
        self.segments.last().unwrap_or(&self.full)
    }
}

/// Reason why no chain has a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shortfall {
    /// There is no full snapshot before it.
    TooEarly,
    /// The chain ends with the piece `last`, before it. The backups go on at `next`, if at all.
    Ends { last: Box<Piece>, next: Option<Position> },
}

/// Pieces of a series.
#[derive(Clone, Debug)]
pub struct Catalogue {
    /// Series.
    pub series: Series,
    /// Usable full snapshots, oldest first.
    pub fulls: Vec<Piece>,
    /// Usable segments, in the order of their beginnings.
    pub segments: Vec<Piece>,
    /// Finished pieces that cannot be used, each with a sentence that says why.
    pub broken: Vec<(Piece, String)>,
    /// Pieces whose upload is running or was interrupted.
    pub(crate) unfinished: Vec<Piece>,
}

impl Catalogue {
    /// Lists all pieces of a series.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn load(archive: &Archive, series: Series) -> io::Result<Self> {
        Self::load_hours(archive, series, usize::MAX).await
    }

    /// Lists the full snapshots, but only the newest segments, back to the last change of a key.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn load_newest(archive: &Archive, series: Series) -> io::Result<Self> {
        Self::load_hours(archive, series, 1).await
    }

    /// Lists the full snapshots, and the segments of the last `hours_max` hours in which keys have changed.
    async fn load_hours(archive: &Archive, series: Series, hours_max: usize) -> io::Result<Self> {
        let mut catalogue = Self {
            series,
            fulls: Vec::new(),
            segments: Vec::new(),
            broken: Vec::new(),
            unfinished: Vec::new(),
        };
        catalogue.add_folder(archive, &series.fulls_folder()).await?;
        let mut hours = archive.list(&series.changes_folder()).await?.folders;
        hours.sort_unstable();
        let mut hour_count = 0;
        // The newest hour comes first. Otherwise an upload could add to an hour that was listed and to one that was
        // not, and leave what looks like a hole.
        while hour_count < hours_max
            && let Some(hour) = hours.pop()
        {
            let before = catalogue.segments.len();
            catalogue.add_folder(archive, &format!("{}/{hour}", series.changes_folder())).await?;
            hour_count += usize::from(catalogue.segments[before..].iter().any(Piece::has_revisions));
        }
        catalogue.fulls.sort_by_key(|piece| (piece.end, piece.time_ms));
        catalogue.segments.sort_by_key(|piece| (piece.begin(), piece.end));
        Ok(catalogue)
    }

    async fn add_folder(&mut self, archive: &Archive, folder: &str) -> io::Result<()> {
        let listing = archive.list(folder).await?;
        let mut pieces: BTreeMap<&str, Vec<(String, u64)>> = BTreeMap::new();
        for object in &listing.objects {
            if let Some((name, suffix)) = object.name.split_once('.') {
                pieces.entry(name).or_default().push((suffix.to_owned(), object.size));
            }
        }
        for (name, objects) in pieces {
            // Other files are not ours, and are left alone.
            let Some(Label { kind, end, time_ms, key_id }) = Label::parse(name) else { continue };
            let piece = Piece { path: format!("{folder}/{name}"), kind, end, time_ms, key_id, objects };
            if piece.last_part().is_none() {
                self.unfinished.push(piece);
            } else if let Err(missing) = piece.parts() {
                self.broken.push((piece, format!("{missing} is missing")));
            } else if kind == Kind::Full {
                self.fulls.push(piece);
            } else {
                self.segments.push(piece);
            }
        }
        Ok(())
    }

    /// Returns the finished pieces, usable or not.
    pub fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.fulls.iter().chain(&self.segments).chain(self.broken.iter().map(|(piece, _)| piece))
    }

    /// Counts the pieces as broken for which `problem` returns a sentence.
    pub fn exclude(&mut self, problem: impl Fn(&Piece) -> Option<String>) {
        for pieces in [&mut self.fulls, &mut self.segments] {
            for piece in std::mem::take(pieces) {
                match problem(&piece) {
                    Some(problem) => self.broken.push((piece, problem)),
                    None => pieces.push(piece),
                }
            }
        }
    }

    /// Returns the longest chain that begins with a full snapshot.
    pub fn chain_from(&self, full: &Piece) -> Chain {
        let mut chain = Chain { full: full.clone(), segments: Vec::new() };
        let mut candidates = self.segments.iter().peekable();
        loop {
            let reached = chain.last().end;
            let mut farthest: Option<&Piece> = None;
            while let Some(segment) = candidates.next_if(|segment| segment.begin() <= reached) {
                if segment.end > farthest.map_or(reached, |farthest| farthest.end) {
                    farthest = Some(segment);
                }
            }
            match farthest {
                Some(segment) => chain.segments.push(segment.clone()),
                None => return chain,
            }
        }
    }

    /// Returns the longest chains, oldest first. A full snapshot that an earlier chain reaches begins none.
    pub fn chains(&self) -> Vec<Chain> {
        let mut chains: Vec<Chain> = Vec::new();
        for full in &self.fulls {
            if chains.last().is_none_or(|chain| chain.last().end < full.end) {
                chains.push(self.chain_from(full));
            }
        }
        chains
    }

    /// Returns the full snapshot from which to reach a state. An older one has no chain that leads farther.
    fn full_before(&self, until: Until) -> Option<&Piece> {
        match until {
            Until::Latest => self.fulls.last(),
            Until::TimeMs(time_ms) => self.fulls.iter().rfind(|full| full.time_ms <= time_ms),
            // A snapshot at the revision itself may have changes of users and leases that came long after it.
            Until::Revision(revision) => {
                let earlier = self.fulls.iter().rfind(|full| full.end.revision < revision);
                let reaching = earlier.filter(|full| self.chain_from(full).last().end.revision >= revision);
                reaching.or_else(|| self.fulls.iter().find(|full| full.end.revision == revision)).or(earlier)
            }
        }
    }

    /// Returns the shortest chain that has a state.
    pub(crate) fn chain_until(&self, until: Until) -> Result<Chain, Shortfall> {
        let is_far_enough = |piece: &Piece| match until {
            Until::Latest => false,
            Until::Revision(revision) => piece.end.revision >= revision,
            Until::TimeMs(time_ms) => piece.time_ms > time_ms,
        };
        let mut chain = self.chain_from(self.full_before(until).ok_or(Shortfall::TooEarly)?);
        let far_enough = [&chain.full].into_iter().chain(&chain.segments).position(is_far_enough);
        if let Some(segment_count) = far_enough {
            chain.segments.truncate(segment_count);
            return Ok(chain);
        }
        let end = chain.last().end;
        let later = || self.pieces().filter(|piece| piece.end > end);
        let is_reached = match until {
            Until::Latest => later().next().is_none(),
            Until::Revision(_) => false,
            // A quiet cluster uploads nothing, so a chain holds until there is a sign of another change. Each
            // segment is one, even if it has only changes of users or leases.
            Until::TimeMs(time_ms) => later().min_by_key(|piece| piece.end).is_none_or(|piece| {
                piece.kind == Kind::Full && piece.end.revision == end.revision && piece.time_ms > time_ms
            }),
        };
        if is_reached {
            return Ok(chain);
        }
        Err(Shortfall::Ends { next: later().map(Piece::begin).min(), last: Box::new(chain.last().clone()) })
    }
}
