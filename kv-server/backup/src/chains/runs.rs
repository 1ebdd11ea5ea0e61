//! Runs of segments, which keep the catalogue of a node small however long its backups are retained.
//!
//! A busy cluster uploads 43,200 segments a day, and nearly each one just continues the one before. A *run* is one [`Artifact`] that
//! stands for many of these. It forms the same chains as they do, and is listed again when they are read or removed.

use super::artifact::{Artifact, Run};
use crate::format::name::Kind;

/// Joins the segments of one folder to runs. Those that are `is_needed`, and those next to any irregularity, stay as they are.
pub(super) fn join(mut segments: Vec<Artifact>, is_needed: impl Fn(&Artifact) -> bool) -> Vec<Artifact> {
    segments.sort_by_key(|segment| (segment.begin(), segment.end));
    let mut joined: Vec<Artifact> = Vec::new();
    let mut segments = segments.into_iter().peekable();
    while let Some(mut segment) = segments.next() {
        let is_regular = joined.last().is_some_and(|before| continues(before, &segment))
            && segments.peek().is_some_and(|next| continues(&segment, next));
        if is_regular && !is_needed(&segment) {
            let mut run = Run { count: 1, first_time_ms: segment.time_ms };
            if let Some(before) = joined.pop_if(|before| before.run.is_some()) {
                run = Run { count: before.count() + 1, first_time_ms: before.first_time_ms() };
                segment.kind = Kind::Changes(before.begin());
            }
            segment.run = Some(run);
        }
        joined.push(segment);
    }
    joined
}

/// Returns whether a listed segment is a part of `run`.
pub(super) fn is_part(run: &Artifact, segment: &Artifact) -> bool {
    has_same_uploader(run, segment) && run.begin() <= segment.begin() && segment.end <= run.end
}

fn continues(before: &Artifact, segment: &Artifact) -> bool {
    has_same_uploader(before, segment) && before.end == segment.begin() && before.time_ms <= segment.time_ms
}

fn has_same_uploader(one: &Artifact, other: &Artifact) -> bool {
    one.key_id == other.key_id && one.tip.map(|tip| tip.digest) == other.tip.map(|tip| tip.digest)
}
