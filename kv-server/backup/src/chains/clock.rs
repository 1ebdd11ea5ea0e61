//! Times that a wrong clock has made ambiguous. The log gives the order of changes, so times must rise along it.

use super::artifact::Artifact;
use super::catalogue::Catalogue;
use crate::error::Error;
use crate::plant;

/// Fails if a piece next to `until_ms` contradicts the time of another one. One of their clocks was wrong.
pub(crate) fn require_order(catalogue: &Catalogue, until_ms: u64) -> Result<(), Error> {
    let mut artifacts: Vec<&Artifact> = catalogue.fulls.iter().chain(&catalogue.segments).collect();
    artifacts.sort_by_key(|artifact| (artifact.end, artifact.time_ms));
    let first_later = artifacts.iter().position(|artifact| artifact.time_ms > until_ms);

    // The last piece up to that time may have had a clock that was behind.
    if let Some(last) = artifacts.iter().rposition(|artifact| artifact.time_ms <= until_ms)
        && let Some(ahead) =
            artifacts[..last].iter().rfind(|artifact| has_fallen(artifact.time_ms, artifacts[last].time_ms))
    {
        let first =
            first_later.filter(|first| *first < last).map_or(ahead.end, |first| artifacts[first].begin());
        return Err(ambiguity(first.revision, artifacts[last].end.revision));
    }
    // The first piece after it may have had one that was ahead.
    if let Some(first) = first_later
        && let Some(behind) =
            artifacts[first..].iter().find(|artifact| has_fallen(artifacts[first].time_ms, artifact.time_ms))
    {
        return Err(ambiguity(artifacts[first].begin().revision, behind.end.revision));
    }
    Ok(())
}

/// Returns whether a time is too far below one that was taken before it.
pub(crate) fn has_fallen(earlier_ms: u64, later_ms: u64) -> bool {
    earlier_ms.saturating_sub(later_ms) > TOLERANCE_MS && !plant::CLOCKS_TRUSTED.is_planted()
}

/// Returns the refusal of a time that may mean any revision from `first` to `last`.
pub(crate) fn ambiguity(first: u64, last: u64) -> Error {
    Error::Unreachable(format!(
        "that time is ambiguous, because a clock of the cluster has gone back: name a revision instead. The \
         candidates are {first} to {last}"
    ))
}

/// Difference that the clocks of two leaders may have.
const TOLERANCE_MS: u64 = 2_000;
