//! Pieces of one series as the target lists them, and the chains that they form.

use std::collections::BTreeMap;
use std::io;
use std::mem;

use super::artifact::Artifact;
use super::runs;
use crate::archive::{Archive, MemoryCharge};
use crate::error::Error;
use crate::format::name::{Kind, Label, Position, Series};
use crate::format::origin::Beginning;
use crate::format::seal::Keys;
use crate::notice::Notice;

/// Memory in bytes for an object besides its name: its piece in a list that doubles, its suffix, and the name of its key.
const OBJECT_MEMORY: usize = 2 * size_of::<Artifact>() + 64;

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
    pub full: Artifact,
    /// Segments in their order. They may overlap.
    pub segments: Vec<Artifact>,
}

impl Chain {
    /// Returns the last piece.
    pub fn last(&self) -> &Artifact {
        self.segments.last().unwrap_or(&self.full)
    }

    /// Returns the number of its segments, with those in runs.
    pub(crate) fn segment_count(&self) -> usize {
        self.segments.iter().map(Artifact::count).sum()
    }

    /// Returns whether a full snapshot must end it, before it is too long for `archive` to list.
    pub fn is_long(&self, archive: &Archive) -> bool {
        self.segment_count() >= archive.segments_max / 3 * 2
    }
}

/// Reason why no chain has a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shortfall {
    /// There is no full snapshot before it.
    TooEarly,
    /// The chain ends with the piece `last`, before it. The backups go on at `next`, if at all.
    Ends { last: Box<Artifact>, next: Option<Position> },
}

/// Pieces of a series.
#[derive(Clone, Debug)]
pub struct Catalogue {
    /// Series.
    pub series: Series,
    /// Usable full snapshots, oldest first.
    pub fulls: Vec<Artifact>,
    /// Usable segments, in the order of their beginnings.
    pub segments: Vec<Artifact>,
    /// Finished pieces that cannot be used, each with a sentence that says why.
    pub broken: Vec<(Artifact, String)>,
    /// Pieces whose upload is running or was interrupted.
    pub(crate) unfinished: Vec<Artifact>,
    /// Findings of the nodes that verify the series, ascending.
    pub notices: Vec<Notice>,
    /// Lowest hour in whose folder the next segment may be. The folders then have the order of the log, whatever the
    /// clocks do.
    pub hour_min: u64,
    /// Digest that tells this history from the others in its series, if [`histories`](crate::histories) has found any.
    pub fork: Option<u64>,
    /// Way in which the cluster began, if [`histories`](crate::histories) has read it.
    pub beginning: Option<Beginning>,
    memory: Vec<MemoryCharge>,
}

impl Catalogue {
    /// Creates the catalogue of a series without pieces.
    pub fn empty(series: Series) -> Self {
        Self {
            series,
            fulls: Vec::new(),
            segments: Vec::new(),
            broken: Vec::new(),
            unfinished: Vec::new(),
            notices: Vec::new(),
            hour_min: 0,
            fork: None,
            beginning: None,
            memory: Vec::new(),
        }
    }

    /// Lists all pieces of a series.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn load(archive: &Archive, series: Series) -> io::Result<Self> {
        Self::load_hours(archive, series, |_| false).await
    }

    /// Lists the full snapshots, but only the segments back to the newest one, and to the last change of a key.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn load_newest(archive: &Archive, series: Series) -> io::Result<Self> {
        Self::load_hours(archive, series, |catalogue| {
            let newest_full = catalogue.fulls.iter().map(|full| full.end).max();
            let reaches_back = |segment: &Artifact| newest_full.is_none_or(|full| segment.begin() <= full);
            catalogue.segments.iter().any(reaches_back)
                && catalogue.segments.iter().any(Artifact::has_revisions)
        })
        .await
    }

    /// Lists the full snapshots, and one hour of segments after the other until that `is_enough`.
    async fn load_hours(archive: &Archive, series: Series, is_enough: fn(&Self) -> bool) -> io::Result<Self> {
        let mut catalogue = Self::empty(series);
        // The notices come first, so that the pieces are not older than what is said about them.
        catalogue.notices = Notice::list(archive, series).await?;
        catalogue.add(archive, Self::list(archive, series, &series.fulls_folder()).await?);
        let mut hours = archive.list(&series.changes_folder()).await?.folders;
        hours.sort_unstable();

        // The newest hour comes first. Otherwise an upload could add to an hour that was listed and to one that was
        // not, and leave what looks like a hole.
        while !is_enough(&catalogue)
            && let Some(hour) = hours.pop()
        {
            let mut listed =
                Self::list(archive, series, &format!("{}/{hour}", series.changes_folder())).await?;
            // After a clock was far ahead, only this begins another folder.
            let is_full = listed.segments.len() >= HOUR_SEGMENTS_FULL;
            let next_hour = hour.parse().map_or(0, |hour: u64| hour.saturating_add(u64::from(is_full)));
            catalogue.hour_min = catalogue.hour_min.max(next_hour);

            if catalogue.segments.len() >= archive.segments_max {
                listed.segments = runs::join(listed.segments, |segment| catalogue.needs_alone(segment));
            }
            catalogue.add(archive, listed);
        }
        catalogue.sort();
        Ok(catalogue)
    }

    fn sort(&mut self) {
        self.fulls.sort_by_key(|artifact| (artifact.end, artifact.time_ms));
        self.segments.sort_by_key(|artifact| (artifact.begin(), artifact.end));
    }

    /// Returns whether a chain may begin or end at a segment, so that it cannot be in a run.
    fn needs_alone(&self, segment: &Artifact) -> bool {
        let covered = segment.begin()..=segment.end;
        self.is_doubted(segment) || self.fulls.iter().any(|full| covered.contains(&full.end))
    }

    /// Returns the segments of a run as the target has them now. Any other piece is returned as it is.
    pub(crate) async fn pieces_of(
        &self,
        archive: &Archive,
        artifact: &Artifact,
    ) -> io::Result<Vec<Artifact>> {
        if artifact.run.is_none() {
            return Ok(vec![artifact.clone()]);
        }
        let (folder, _) = artifact.path.rsplit_once('/').expect("each piece is in a folder");
        let mut listed = Self::list(archive, self.series, folder).await?;
        listed.retain(|segment| runs::is_part(artifact, segment));
        listed.sort();
        Ok(listed.segments)
    }

    /// Replaces the runs that are `is_wanted` by their segments. Returns whether there were any.
    pub(crate) async fn expand(
        &mut self,
        archive: &Archive,
        is_wanted: impl Fn(&Artifact) -> bool,
    ) -> io::Result<bool> {
        let runs: Vec<Artifact> =
            self.segments.extract_if(.., |it| it.run.is_some() && is_wanted(it)).collect();
        for run in &runs {
            let segments = self.pieces_of(archive, run).await?;
            self.add(archive, Self { segments, ..Self::empty(self.series) });
        }
        self.sort();
        Ok(!runs.is_empty())
    }

    /// Adds the pieces of a folder, and charges their memory.
    fn add(&mut self, archive: &Archive, listed: Self) {
        let pieces = listed.artifacts().chain(&listed.unfinished);
        let size = pieces.map(|piece| piece.path.len() + piece.objects.len() * OBJECT_MEMORY).sum();
        self.memory.push(archive.charge(size));
        self.fulls.extend(listed.fulls);
        self.segments.extend(listed.segments);
        self.broken.extend(listed.broken);
        self.unfinished.extend(listed.unfinished);
    }

    /// Returns the pieces in one folder, in no order.
    async fn list(archive: &Archive, series: Series, folder: &str) -> io::Result<Self> {
        let listing = archive.list(folder).await?;
        let mut listed = Self::empty(series);
        let mut artifacts: BTreeMap<&str, Vec<(String, u64)>> = BTreeMap::new();
        for object in &listing.objects {
            if let Some((name, suffix)) = object.name.split_once('.') {
                // Most pieces have one object.
                artifacts
                    .entry(name)
                    .or_insert_with(|| Vec::with_capacity(1))
                    .push((suffix.to_owned(), object.size));
            }
        }
        for (name, objects) in artifacts {
            // Other files are not ours, and are left alone.
            let Some(Label { kind, end, time_ms, key_id, tip }) = Label::parse(name) else { continue };
            let artifact = Artifact {
                path: [folder, name].join("/"),
                kind,
                end,
                time_ms,
                key_id,
                tip,
                objects,
                run: None,
            };
            if artifact.last_part().is_none() {
                listed.unfinished.push(artifact);
            } else if let Err(missing) = artifact.parts() {
                listed.broken.push((artifact, format!("{missing} is missing")));
            } else if kind == Kind::Full {
                listed.fulls.push(artifact);
            } else {
                listed.segments.push(artifact);
            }
        }
        Ok(listed)
    }

    /// Returns the finished pieces, usable or not.
    pub fn artifacts(&self) -> impl Iterator<Item = &Artifact> {
        self.fulls.iter().chain(&self.segments).chain(self.broken.iter().map(|(artifact, _)| artifact))
    }

    /// Returns the name of its history, as `--cluster` takes it.
    pub fn name(&self) -> String {
        match self.fork {
            Some(digest) => format!("{}-fork-{:08x}", self.series, digest >> 32),
            None => self.series.to_string(),
        }
    }

    /// Forgets the finished pieces that are not `is_kept`.
    pub fn retain(&mut self, is_kept: impl Fn(&Artifact) -> bool) {
        self.fulls.retain(&is_kept);
        self.segments.retain(&is_kept);
        self.broken.retain(|(artifact, _)| is_kept(artifact));
    }

    /// Adds the finished pieces of another series of the same history.
    pub fn merge(&mut self, other: Self) {
        assert_eq!(self.series.cluster, other.series.cluster, "the pieces of two clusters are never joined");
        self.fulls.extend(other.fulls);
        self.segments.extend(other.segments);
        self.broken.extend(other.broken);
        self.memory.extend(other.memory);
        self.sort();
    }

    /// Returns whether a node has reported a piece as damaged.
    pub fn is_doubted(&self, artifact: &Artifact) -> bool {
        self.notices.iter().any(|notice| matches!(notice, Notice::Damaged(name) if name == artifact.name()))
    }

    /// Returns whether a piece is intact: its last part, or all of it if it is doubted.
    ///
    /// # Errors
    /// Fails if the target does, or does not hand out a part.
    pub async fn is_intact(&self, archive: &Archive, artifact: &Artifact) -> Result<bool, Error> {
        if self.is_doubted(artifact) {
            artifact.is_sound(archive).await
        } else {
            artifact.has_sound_end(archive).await
        }
    }

    /// Counts the pieces as broken for which `problem` returns a sentence.
    pub fn exclude(&mut self, problem: impl Fn(&Artifact) -> Option<String>) {
        for artifacts in [&mut self.fulls, &mut self.segments] {
            for artifact in mem::take(artifacts) {
                match problem(&artifact) {
                    Some(problem) => self.broken.push((artifact, problem)),
                    None => artifacts.push(artifact),
                }
            }
        }
    }

    /// Counts the pieces as broken that none of these keys opens.
    pub(crate) fn exclude_unknown_keys(&mut self, keys: &Keys) {
        self.exclude(|Artifact { path, key_id, .. }| {
            (!keys.has(key_id))
                .then(|| format!("{path} needs the backup key {key_id}, but the key file has {}", keys.id()))
        });
    }

    /// Returns the longest chain that begins with a full snapshot.
    pub fn chain_from(&self, full: &Artifact) -> Chain {
        let mut chain = Chain { full: full.clone(), segments: Vec::new() };
        let mut candidates = self.segments.iter().peekable();
        loop {
            let reached = chain.last().end;
            let mut farthest: Option<&Artifact> = None;
            while let Some(segment) = candidates.next_if(|segment| segment.begin() <= reached) {
                if segment.end > farthest.map_or(reached, |farthest| farthest.end) {
                    farthest = Some(segment);
                }
            }
            match farthest {
                Some(segment) => {
                    assert!(segment.begin() <= reached && reached < segment.end, "a chain has no hole");
                    chain.segments.push(segment.clone());
                }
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
    fn full_before(&self, until: Until) -> Option<&Artifact> {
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
        let is_far_enough = |artifact: &Artifact| match until {
            Until::Latest => false,
            Until::Revision(revision) => artifact.end.revision >= revision,
            Until::TimeMs(time_ms) => artifact.time_ms > time_ms,
        };
        let mut chain = self.chain_from(self.full_before(until).ok_or(Shortfall::TooEarly)?);
        let far_enough = [&chain.full].into_iter().chain(&chain.segments).position(is_far_enough);
        if let Some(segment_count) = far_enough {
            chain.segments.truncate(segment_count);
            return Ok(chain);
        }
        let end = chain.last().end;
        let later = || self.artifacts().filter(|artifact| artifact.end > end);
        let is_reached = match until {
            Until::Latest => later().next().is_none(),
            Until::Revision(_) => false,
            // A quiet cluster uploads nothing, so a chain holds until there is a sign of another change. Each
            // segment is one, even if it has only changes of users or leases.
            Until::TimeMs(time_ms) => later().min_by_key(|artifact| artifact.end).is_none_or(|artifact| {
                artifact.kind == Kind::Full
                    && artifact.end.revision == end.revision
                    && artifact.time_ms > time_ms
            }),
        };
        if is_reached {
            return Ok(chain);
        }
        Err(Shortfall::Ends {
            next: later().map(Artifact::begin).min(),
            last: Box::new(chain.last().clone()),
        })
    }
}

/// Number of segments at which the folder of an hour is full. An hour has at most 3,600 regular ones.
const HOUR_SEGMENTS_FULL: usize = 4_000;
