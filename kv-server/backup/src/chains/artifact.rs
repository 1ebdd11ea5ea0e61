//! One piece as the target lists it, and reads of its parts.

use std::collections::BTreeMap;
use std::io;

use kv_server_machine::record::Record;
use raft_types::Tip;

use crate::archive::Archive;
use crate::error::Error;
use crate::format::name::{Kind, Part, Position};
use crate::format::origin::Content;

/// Full snapshot or segment of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Artifact {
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
    /// Last command in the log before `end`; `None` below format level 8.
    pub tip: Option<Tip>,
    /// Suffixes of its objects, with their sizes.
    pub(crate) objects: Vec<(String, u64)>,
    /// Set if it stands for a run of segments. It has the beginning of the first one, and all else of the last one.
    pub(crate) run: Option<Run>,
}

/// Segments of which each continues the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) count: usize,
    pub(crate) first_time_ms: u64,
}

impl Artifact {
    /// Returns the number of pieces that it stands for.
    pub(crate) fn count(&self) -> usize {
        self.run.map_or(1, |run| run.count)
    }

    /// Returns the time of the first of them.
    pub(crate) fn first_time_ms(&self) -> u64 {
        self.run.map_or(self.time_ms, |run| run.first_time_ms)
    }

    /// Returns its name without the folders.
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or(&self.path)
    }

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

    /// Reads all parts, and returns whether they are intact.
    pub(crate) async fn is_sound(&self, archive: &Archive) -> Result<bool, Error> {
        let Ok(parts) = self.parts() else { return Ok(false) };
        for (name, size) in parts {
            if self.read_if_intact(archive, &name, size).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns its last [`Record::Revision`], unless a part from there on is damaged.
    ///
    /// # Errors
    /// Fails if the target does, or does not hand out a part.
    pub async fn last_revision(&self, archive: &Archive) -> Result<Option<Record>, Error> {
        self.last_revision_until(archive, u64::MAX).await
    }

    /// As [`Artifact::last_revision`], among the revisions up to `max`.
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
            let records = std::iter::from_fn(|| Record::decode(&mut content.records));
            if let Some(last) = records.filter(is_wanted).last() {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    async fn read_if_intact(
        &self,
        archive: &Archive,
        name: &str,
        size: u64,
    ) -> Result<Option<Content>, Error> {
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
        assert!(self.run.is_none(), "the segments of a run are removed one by one");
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

    pub(crate) fn last_part(&self) -> Option<Part> {
        self.objects.iter().filter_map(|(suffix, _)| Part::parse(suffix)).find(|part| part.is_last)
    }
}
