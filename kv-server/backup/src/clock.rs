//! Times that a wrong clock has made ambiguous. The log gives the order of changes, so times must rise along it.

use crate::catalogue::{Catalogue, Piece};
use crate::error::Error;

/// Fails if the last piece up to `until_ms` follows one with a later time. One of their clocks was wrong.
pub(crate) fn require_order(catalogue: &Catalogue, until_ms: u64) -> Result<(), Error> {
    let mut pieces: Vec<&Piece> = catalogue.fulls.iter().chain(&catalogue.segments).collect();
    pieces.sort_by_key(|piece| (piece.end, piece.time_ms));
    let Some(last) = pieces.iter().rposition(|piece| piece.time_ms <= until_ms) else { return Ok(()) };
    let before = &pieces[..last];
    let Some(ahead) = before.iter().rfind(|piece| has_fallen(piece.time_ms, pieces[last].time_ms)) else {
        return Ok(());
    };
    let first_later = before.iter().find(|piece| piece.time_ms > until_ms);
    Err(ambiguity(first_later.map_or(ahead.end, |piece| piece.begin()).revision, pieces[last].end.revision))
}

/// Returns whether a time is too far below one that was taken before it.
pub(crate) fn has_fallen(earlier_ms: u64, later_ms: u64) -> bool {
    earlier_ms.saturating_sub(later_ms) > TOLERANCE_MS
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
