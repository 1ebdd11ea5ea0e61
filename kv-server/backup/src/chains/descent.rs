//! Histories in a series. The name of a piece has the tip of its log, and its content has the lineage, which says whether
//! other tips are its ancestors.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use raft_types::{Descent, Lineage, Tip};

use super::artifact::Artifact;
use super::catalogue::Catalogue;
use crate::archive::Archive;
use crate::error::Error;
use crate::format::origin::Origin;
use crate::plant;

/// Ancestors of one state, as far back as the pieces go. A lineage is short, so older pieces supply the earlier ones.
#[derive(Debug)]
pub struct Ancestors {
    /// Newest first.
    lineages: Vec<Lineage>,
    /// Number of lineages before the first one that no piece connects to the one before it.
    proven_count: usize,
}

impl Ancestors {
    /// Follows a lineage back through the pieces.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn trace(archive: &Archive, catalogue: &Catalogue, lineage: Lineage) -> Result<Self, Error> {
        let mut ancestors = Self { lineages: vec![lineage], proven_count: 1 };
        loop {
            let oldest = ancestors.lineages.last().expect("the first one stays");
            let with = |descent: Descent| {
                let is_meant = move |artifact: &&Artifact| {
                    artifact.tip.is_some_and(|tip| oldest.descent_of(tip) == descent)
                };
                usable(catalogue).filter(is_meant).collect::<Vec<_>>()
            };
            let mut unknown = with(Descent::Unknown);
            if unknown.is_empty() {
                return Ok(ancestors);
            }

            // Only a piece of an earlier branch knows more.
            let mut known = with(Descent::Ancestor);
            known.retain(|artifact| artifact.tip.map(|tip| tip.digest) != oldest.tip().map(|tip| tip.digest));
            known.sort_by_key(|artifact| artifact.tip);
            unknown.sort_by_key(|artifact| Reverse(artifact.tip));
            let earlier = match first_origin(archive, known).await? {
                Ok(origin) => {
                    ancestors.proven_count += usize::from(ancestors.proven_count == ancestors.lineages.len());
                    origin
                }
                // Many leaders in a row have uploaded nothing. The pieces before them can still be compared with each other.
                Err(_) => match first_origin(archive, unknown).await? {
                    Ok(origin) => origin,
                    Err(_) => return Ok(ancestors),
                },
            };
            assert!(earlier.lineage.tip() < oldest.tip(), "the search goes back");
            ancestors.lineages.push(earlier.lineage);
        }
    }

    /// Returns whether the state has passed through `tip`.
    pub fn descent_of(&self, tip: Tip) -> Descent {
        for (number, lineage) in self.lineages.iter().enumerate() {
            match lineage.descent_of(tip) {
                Descent::Unknown => {}
                Descent::Ancestor if number >= self.proven_count => return Descent::Unknown,
                descent => return descent,
            }
        }
        Descent::Unknown
    }
}

/// Divides a series into its histories. There is one, unless a copy of the cluster has uploaded too. Each has the pieces
/// that lead to its newest one, so those from before a fork are in several.
///
/// # Errors
/// Fails if the target does.
pub async fn histories(archive: &Archive, mut catalogue: Catalogue) -> Result<Vec<Catalogue>, Error> {
    let mut found: Vec<(Tip, Ancestors)> = Vec::new();
    let mut unread = BTreeSet::new();
    loop {
        let is_placed =
            |tip: Tip| unread.contains(&tip.digest) || found.iter().any(|history| has(history, tip));
        let left = usable(&catalogue).filter_map(|artifact| artifact.tip).filter(|tip| !is_placed(*tip));
        let Some(newest) = left.max() else { break };

        let is_of_branch = |artifact: &Artifact| artifact.tip.is_some_and(|tip| tip.digest == newest.digest);
        let mut branch: Vec<&Artifact> =
            usable(&catalogue).filter(|artifact| is_of_branch(artifact)).collect();
        branch.sort_by_key(|artifact| artifact.size());
        match first_origin(archive, branch).await? {
            Ok(origin) => {
                catalogue.beginning = origin.beginning;
                found.push((newest, Ancestors::trace(archive, &catalogue, origin.lineage).await?));
            }
            // Nothing shows where these belong. They stay in every history, as a sign that it may go on.
            Err(problems) => {
                let problem_of =
                    |artifact: &Artifact| problems.iter().find(|it| it.starts_with(&artifact.path)).cloned();
                catalogue.exclude(problem_of);
                unread.insert(newest.digest);
            }
        }
    }
    if found.is_empty()
        && let Some(full) = catalogue.fulls.last()
        && let Ok(Ok(origin)) = first_origin(archive, vec![full]).await
    {
        // A restored cluster has no tip before its first command.
        catalogue.beginning = origin.beginning;
    }
    if found.len() <= 1 || plant::HISTORIES_JOINED.is_planted() {
        return Ok(vec![catalogue]);
    }

    let of_history = |history: &(Tip, Ancestors)| {
        let mut own = catalogue.clone();
        own.fork = Some(history.0.digest);
        own.retain(|artifact| {
            artifact.tip.is_none_or(|tip| has(history, tip) || !found.iter().any(|other| has(other, tip)))
        });
        own
    };
    Ok(found.iter().map(of_history).collect())
}

/// Returns whether a tip belongs to the history with this newest tip and these ancestors.
fn has((newest, ancestors): &(Tip, Ancestors), tip: Tip) -> bool {
    tip.digest == newest.digest || ancestors.descent_of(tip) != Descent::Foreign
}

fn usable(catalogue: &Catalogue) -> impl Iterator<Item = &Artifact> {
    catalogue.fulls.iter().chain(&catalogue.segments)
}

/// Reads the origin of the first of `artifacts` that has one. If none does, returns a sentence for each that cannot be read.
async fn first_origin(
    archive: &Archive,
    artifacts: Vec<&Artifact>,
) -> Result<Result<Origin, Vec<String>>, Error> {
    let mut problems = Vec::new();
    let mut refusal_count = 0;
    for artifact in artifacts {
        // Without the key, a piece is of no use in any history, and a proof says so.
        let last_part =
            artifact.parts().unwrap_or_default().pop().filter(|_| archive.keys().has(&artifact.key_id));
        let Some((name, size)) = last_part else { continue };
        match archive.get(&name, size, &artifact.key_id).await.map(|content| content.origin) {
            Ok(Some(origin)) if origin.lineage.tip() == artifact.tip => return Ok(Ok(origin)),
            Ok(_) => problems.push(format!("{name} does not name its history")),
            Err(error @ Error::Damaged { .. }) => problems.push(error.to_string()),
            Err(error @ Error::Unreadable { .. }) if refusal_count < REFUSALS_MAX => {
                refusal_count += 1;
                problems.push(error.to_string());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Err(problems))
}

/// Number of unreadable pieces after which the target counts as failed.
const REFUSALS_MAX: u32 = 10;
