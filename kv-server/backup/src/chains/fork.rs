//! Search for two histories by the contents of segments. It finds the forks that tips cannot show: those below format
//! level 8, and that of a leader which was copied together with its memory, and so needs no election.

use std::ops::RangeInclusive;

use super::artifact::Artifact;
use super::catalogue::Catalogue;
use crate::archive::Archive;
use crate::error::Error;

/// Returns a sentence if two segments that overlap within `revisions` have different changes. It downloads only segments
/// that overlap, which otherwise happens only around an election.
///
/// # Errors
/// Fails if the target does.
pub async fn find_fork(
    archive: &Archive,
    catalogue: &Catalogue,
    revisions: RangeInclusive<u64>,
) -> Result<Option<String>, Error> {
    let mut segments: Vec<&Artifact> = catalogue.segments.iter().filter(|it| it.has_revisions()).collect();
    segments.sort_by_key(|segment| segment.begin().revision);
    let Some((&first, others)) = segments.split_first() else { return Ok(None) };
    let mut farthest = first;
    for &segment in others {
        let after = segment.begin().revision;
        let last = segment.end.revision.min(farthest.end.revision);
        let is_relevant = after < last && after < *revisions.end() && last >= *revisions.start();
        if is_relevant && differ_at(archive, [farthest, segment], last).await? {
            return Ok(Some(format!(
                "{} and {} have different changes after revision {after}: a copy of the cluster has used the same \
                 backup_to",
                farthest.path, segment.path
            )));
        }
        if segment.end.revision > farthest.end.revision {
            farthest = segment;
        }
    }
    Ok(None)
}

/// Compares the times of a revision, which are a part of the replicated state.
async fn differ_at(archive: &Archive, segments: [&Artifact; 2], revision: u64) -> Result<bool, Error> {
    let mut found = Vec::new();
    for segment in segments {
        match segment.last_revision_until(archive, revision).await {
            Ok(Some(record)) => found.push(record),
            // The other one may be the repeat of an upload that has failed.
            Ok(None) | Err(Error::Unreadable { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(found[0] != found[1])
}
