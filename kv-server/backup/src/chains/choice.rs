//! Choice among the histories in a target.

use super::artifact::Artifact;
use super::catalogue::{Catalogue, Until};
use crate::format::origin::Beginning;

/// History with its first and its last piece.
struct Span<'a> {
    catalogue: &'a Catalogue,
    first: &'a Artifact,
    last: &'a Artifact,
}

/// Returns the history in which to look for a state, or `None` if the operator must choose.
///
/// A target has several after a restore, since the new cluster has a new id, but also if a cluster was copied, or lost
/// all of its data and began anew. Neither a copy nor an empty store must pass for the latest backup.
pub fn choose(catalogues: &[Catalogue], until: Until) -> Option<&Catalogue> {
    let mut spans: Vec<Span<'_>> = catalogues.iter().filter_map(Span::of).collect();
    if let [only] = &spans[..] {
        return Some(only.catalogue);
    }
    spans.retain(|span| span.may_have(until));

    let mut current = spans.iter().filter(|span| !spans.iter().any(|other| other.succeeds(span)));
    let chosen = current.next()?.catalogue;
    // The histories of a fork share the pieces before it.
    let chain = chosen.chain_until(until).ok();
    current.all(|other| chain.is_some() && other.catalogue.chain_until(until).ok() == chain).then_some(chosen)
}

impl<'a> Span<'a> {
    fn of(catalogue: &'a Catalogue) -> Option<Self> {
        let first = catalogue.artifacts().min_by_key(|artifact| artifact.end)?;
        let last = catalogue.artifacts().max_by_key(|artifact| artifact.end)?;
        Some(Self { catalogue, first, last })
    }

    fn may_have(&self, until: Until) -> bool {
        match until {
            Until::Latest => true,
            Until::Revision(revision) => {
                (self.first.begin().revision..=self.last.end.revision).contains(&revision)
            }
            Until::TimeMs(time_ms) => self.first.time_ms <= time_ms,
        }
    }

    /// Returns whether this cluster was restored from the other one, and has taken its place.
    fn succeeds(&self, other: &Self) -> bool {
        let descends = match self.catalogue.beginning {
            Some(Beginning::Restored { cluster, .. }) => cluster == Some(other.catalogue.series.cluster),
            Some(Beginning::Founded) => false,
            // Without an ancestry, the sign of a restore is that it skips revisions.
            None => self.first.end.revision.saturating_sub(other.last.end.revision) >= RESTORE_STEP_MIN,
        };
        // If the other one went on, this was a trial.
        descends && self.first.time_ms > other.last.time_ms
    }
}

/// Half of the revisions that a restore skips. It may go back to an earlier moment, and skips from there.
const RESTORE_STEP_MIN: u64 = 500_000_000_000;
