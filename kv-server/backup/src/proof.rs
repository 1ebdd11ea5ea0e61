//! Finds a chain that can be restored: it is read in full, and damaged pieces are avoided if that is possible.

use jiff::Timestamp;
use kv_server_machine::record::Record;

use crate::archive::Archive;
use crate::chains::artifact::Artifact;
use crate::chains::catalogue::{Catalogue, Chain, Shortfall, Until};
use crate::chains::clock;
use crate::chains::fork::find_fork;
use crate::error::Error;
use crate::notice::Notice;
use crate::plant;
use crate::reader::{Reached, Reader};

/// Chain that was read without an error.
#[derive(Clone, Debug)]
pub struct Proof {
    /// Chain.
    pub chain: Chain,
    /// State that it leads to.
    pub reached: Reached,
    /// Number of keys in the full snapshot.
    pub key_count: u64,
    /// Sentences about damaged pieces that the chain avoids.
    pub avoided: Vec<String>,
}

/// Finds and reads a chain with the requested state. The catalogue must have only one history.
///
/// # Errors
/// Fails if the target does. If there is no such chain, [`Error::Unreachable`] names what is damaged or missing, and
/// the last revision before it that can be restored.
pub async fn prove(archive: &Archive, mut catalogue: Catalogue, until: Until) -> Result<Proof, Error> {
    catalogue.exclude_unknown_keys(archive.keys());
    find(archive, &mut catalogue, until).await
}

/// As [`prove`], and leaves a notice about each damaged piece that it finds, so that a running cluster replaces it.
///
/// # Errors
/// As [`prove`].
pub async fn prove_and_report(
    archive: &Archive,
    mut catalogue: Catalogue,
    until: Until,
) -> Result<Proof, Error> {
    catalogue.exclude_unknown_keys(archive.keys());
    let listed_count = catalogue.broken.len();
    let found = find(archive, &mut catalogue, until).await;
    for (artifact, _) in
        catalogue.broken[listed_count..].iter().filter(|(artifact, _)| !catalogue.is_doubted(artifact))
    {
        // The reader may have no right to write.
        if Notice::Damaged(artifact.name().to_owned()).post(archive, catalogue.series).await.is_err() {
            break;
        }
    }
    found
}

async fn find(archive: &Archive, catalogue: &mut Catalogue, until: Until) -> Result<Proof, Error> {
    if let Until::TimeMs(time_ms) = until {
        catalogue.expand(archive, |run| (run.first_time_ms()..=run.time_ms).contains(&time_ms)).await?;
        clock::require_order(catalogue, time_ms)?;
    }
    let mut shortfall = match search(archive, catalogue, until).await? {
        Ok(proof) => {
            require_no_lack(archive, catalogue, &proof, until)?;
            return Ok(proof);
        }
        Err(shortfall) => shortfall,
    };
    let cause = cause(catalogue, &shortfall, until);
    if shortfall == Shortfall::TooEarly {
        return Err(Error::Unreachable(cause));
    }
    // The advice must hold, so that chain is read too. It may be damaged in turn.
    while let Shortfall::Ends { last, .. } = shortfall {
        match search(archive, catalogue, Until::Revision(last.end.revision)).await? {
            Ok(Proof { reached: Reached { revision, time_ms }, .. }) => {
                let advice =
                    format!("the last revision that can be reached is {revision}, of {}", time(time_ms));
                return Err(Error::Unreachable(format!("{cause}; {advice}")));
            }
            Err(earlier) => shortfall = earlier,
        }
    }
    Err(Error::Unreachable(format!("{cause}; no earlier revision can be reached")))
}

/// Fails if the chain was read to its end, and a node has known a later revision that never arrived here.
fn require_no_lack(
    archive: &Archive,
    catalogue: &Catalogue,
    proof: &Proof,
    until: Until,
) -> Result<(), Error> {
    let is_at_end = match until {
        Until::Latest => true,
        Until::Revision(_) => false,
        Until::TimeMs(time_ms) => catalogue.artifacts().all(|artifact| artifact.time_ms <= time_ms),
    };
    let lacks = catalogue.notices.iter().filter_map(|notice| match notice {
        Notice::Lacks { node, revision } => Some((*revision, *node)),
        Notice::Damaged(_) => None,
    });
    let reached = proof.reached.revision;
    match lacks.max() {
        Some((revision, node)) if is_at_end && revision > reached && !plant::LACK_IGNORED.is_planted() => {
            Err(Error::Unreachable(format!(
                "node {node} has seen revision {revision}, but {archive} ends at revision {reached}: it is not shared, or \
                 the last uploads have failed. Copy the backup directories of all machines into one, or give up the later \
                 writes with --until {reached}"
            )))
        }
        _ => Ok(()),
    }
}

/// Reads chains until one is sound. Each damaged piece is excluded from `catalogue`.
async fn search(
    archive: &Archive,
    catalogue: &mut Catalogue,
    until: Until,
) -> Result<Result<Proof, Shortfall>, Error> {
    let mut avoided = Vec::new();
    loop {
        let chain = match catalogue.chain_until(until) {
            Ok(chain) => chain,
            Err(shortfall) => return Ok(Err(shortfall)),
        };
        if chain.segment_count() > archive.segments_max {
            return Err(Error::Unreachable(format!(
                "that state takes {} segments of the backups, which is too many for this node's memory: use \
                 `kv-server restore`",
                chain.segment_count()
            )));
        }
        // Runs beside the chain are needed too, because they may show a fork.
        if catalogue.expand(archive, |run| chain.full.end < run.end && run.begin() < chain.last().end).await?
        {
            continue;
        }
        match read(archive, &chain, until).await {
            Ok((reached, key_count)) => {
                if let Some(fork) =
                    find_fork(archive, catalogue, chain.full.end.revision..=reached.revision).await?
                {
                    return Err(Error::Unreachable(format!(
                        "{fork}. Name an earlier revision, or move the pieces of the copy away"
                    )));
                }
                if let Until::Revision(revision) = until {
                    assert_eq!(reached.revision, revision, "a proof has the requested state");
                }
                // A newer snapshot that the listing shows to be broken is worth a word, too.
                let skipped = catalogue.broken.iter().filter(|(artifact, problem)| {
                    artifact.end > chain.full.end
                        && artifact.end <= chain.last().end
                        && !avoided.contains(problem)
                });
                let skipped: Vec<String> = skipped.map(|(_, problem)| problem.clone()).collect();
                avoided.extend(skipped);
                return Ok(Ok(Proof { chain, reached, key_count, avoided }));
            }
            Err(error) => {
                let path = match &error {
                    Error::Damaged { object, .. } => artifact_of(object),
                    Error::Unreadable { object, .. } if fails_alone(archive, catalogue, object).await => {
                        artifact_of(object)
                    }
                    _ => return Err(error),
                };
                let (problem, broken_count) = (error.to_string(), catalogue.broken.len());
                catalogue.exclude(|artifact| (artifact.path == path).then(|| problem.clone()));
                assert!(catalogue.broken.len() > broken_count, "{path} is a piece of the chain");
                avoided.push(problem);
            }
        }
    }
}

/// Returns the path of the piece to which an object belongs.
fn artifact_of(object: &str) -> &str {
    let name_begin = object.rfind('/').map_or(0, |slash| slash + 1);
    object[name_begin..].find('.').map_or(object, |dot| &object[..name_begin + dot])
}

/// Returns whether an object still cannot be read after another piece could. If not, the target was at fault, and an older
/// chain would be the wrong advice.
async fn fails_alone(archive: &Archive, catalogue: &Catalogue, object: &str) -> bool {
    let path = artifact_of(object);
    let Some(failed) = catalogue.artifacts().find(|artifact| artifact.path == path) else { return false };
    let Some((_, size)) = failed.parts().unwrap_or_default().into_iter().find(|(name, _)| name == object)
    else {
        return false;
    };
    let newest = catalogue.fulls.iter().rev().take(2).chain(catalogue.segments.last());
    for other in newest.filter(|artifact| artifact.path != path) {
        if other.is_present(archive).await {
            return matches!(archive.get(object, size, &failed.key_id).await, Err(Error::Unreadable { .. }));
        }
    }
    false
}

/// Reads a chain. Returns the state that it leads to, and the number of keys in its snapshot.
async fn read(archive: &Archive, chain: &Chain, until: Until) -> Result<(Reached, u64), Error> {
    let mut reader = Reader::new(archive, chain, until)?;
    let mut key_count = 0;
    while let Some(batch) = reader.next().await? {
        if batch.is_full {
            key_count +=
                batch.records.iter().filter(|record| matches!(record, Record::Key(_))).count() as u64;
        }
    }
    Ok((reader.reached(), key_count))
}

/// Returns a sentence that says why a state cannot be reached.
pub(crate) fn cause(catalogue: &Catalogue, shortfall: &Shortfall, until: Until) -> String {
    let mut broken = catalogue.broken.iter();
    match shortfall {
        Shortfall::TooEarly => {
            let could_serve = |artifact: &Artifact| match until {
                Until::Latest => true,
                Until::Revision(revision) => artifact.end.revision <= revision,
                Until::TimeMs(time_ms) => artifact.time_ms <= time_ms,
            };
            let fulls =
                broken.filter(|(artifact, _)| artifact.begin() == artifact.end && could_serve(artifact));
            match (fulls.max_by_key(|(artifact, _)| artifact.end), catalogue.fulls.first()) {
                (Some((_, problem)), _) => problem.clone(),
                (None, Some(first)) => {
                    format!(
                        "the backups begin at revision {}, of {}",
                        first.end.revision,
                        time(first.time_ms)
                    )
                }
                (None, None) => format!("{} has no full snapshot", catalogue.series.fulls_folder()),
            }
        }
        Shortfall::Ends { last, next } => {
            let continues = |artifact: &Artifact| artifact.begin() <= last.end && last.end < artifact.end;
            // The latest state does not need the changes in a gap, but the snapshot after it.
            let bridges = |artifact: &Artifact| {
                until == Until::Latest && artifact.begin() == artifact.end && last.end < artifact.end
            };
            let continuing = broken.clone().find(|(artifact, _)| continues(artifact));
            match (continuing.or_else(|| broken.find(|(artifact, _)| bridges(artifact))), next) {
                (Some((_, problem)), _) => problem.clone(),
                (None, Some(next)) => format!(
                    "the changes between revisions {} and {} are missing, after the piece {}",
                    last.end.revision, next.revision, last.path
                ),
                (None, None) => "the backups end before that revision".to_owned(),
            }
        }
    }
}

fn time(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}
