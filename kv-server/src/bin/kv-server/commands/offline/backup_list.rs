//! `kv-server backup list`: what the names in the target say can be restored. Only the origins of a few pieces are read.

use kv_backup::{Archive, Artifact, Catalogue, Chain, Error, Notice, histories};
use kv_client::calendar::rfc3339;
use serde::Serialize;

use super::report::{Format, count, print_json};
use crate::config::backup::BackupArgs;
use crate::config::backup_location;
use crate::process::exit::Exit;
use crate::process::output::print;
use crate::process::runtime::run;

#[derive(Serialize)]
struct ListObject {
    target: String,
    clusters: Vec<ClusterObject>,
}

#[derive(Serialize)]
struct ClusterObject {
    cluster: String,
    /// Way in which the cluster began; null for one that an earlier version has begun.
    origin: Option<String>,
    chains: Vec<ChainObject>,
    problems: Vec<String>,
}

#[derive(Serialize)]
struct ChainObject {
    first_rev: u64,
    first_time: String,
    last_rev: u64,
    last_time: String,
    snapshots: u64,
    size: u64,
}

pub(super) fn list(location: BackupArgs, config: Option<String>, format: Format) -> Result<(), Exit> {
    let location = backup_location(location, config)?;
    let list = run(async |runtime| {
        let archive = location.archive(&runtime);
        let describe = |catalogue| describe(&archive, catalogue);
        Ok(ListObject {
            target: archive.to_string(),
            clusters: catalogues(&archive).await?.into_iter().map(describe).collect(),
        })
    })?;
    match format {
        Format::Json => print_json(&list),
        Format::Simple if list.clusters.is_empty() => print(&format!("{} has no backups\n", list.target)),
        Format::Simple => print(&text(&list.clusters)),
    }
}

/// Returns the lines of `backup list` for these histories.
pub(super) fn clusters_text(archive: &Archive, catalogues: Vec<Catalogue>) -> String {
    let clusters: Vec<_> = catalogues.into_iter().map(|catalogue| describe(archive, catalogue)).collect();
    text(&clusters)
}

/// Returns the catalogues of all histories that have backups, the one with the newest last.
pub(super) async fn catalogues(archive: &Archive) -> Result<Vec<Catalogue>, Exit> {
    let listed = async {
        let mut catalogues = Vec::new();
        for series in archive.series().await? {
            catalogues.extend(histories(archive, Catalogue::load(archive, series).await?).await?);
        }
        Ok::<_, Error>(catalogues)
    };
    let failed = |error| Exit::Backups(format!("the backups cannot be listed: {error}"));
    let mut catalogues = listed.await.map_err(failed)?;
    catalogues.retain(|catalogue| catalogue.artifacts().next().is_some());
    catalogues.sort_by_cached_key(|catalogue| catalogue.artifacts().map(|artifact| artifact.time_ms).max());
    Ok(catalogues)
}

fn describe(archive: &Archive, mut catalogue: Catalogue) -> ClusterObject {
    catalogue.exclude(|Artifact { key_id, .. }| {
        (!archive.keys().has(key_id))
            .then(|| format!("some backups need the key {key_id}, which the key file lacks"))
    });
    let chains = catalogue.chains();
    let mut problems: Vec<String> = catalogue.broken.iter().map(|(_, problem)| problem.clone()).collect();
    problems.sort_unstable();
    problems.dedup();
    if let Some(last) = chains.last().map(Chain::last)
        && catalogue.segments.iter().any(|segment| segment.end > last.end)
    {
        problems.push(format!(
            "the changes after {} cannot be restored: a piece before them is missing",
            last.path
        ));
    }
    let listed = catalogue.artifacts().map(|artifact| artifact.end.revision).max().unwrap_or_default();
    for notice in &catalogue.notices {
        match notice {
            Notice::Lacks { node, revision } if *revision > listed => {
                problems
                    .push(format!("node {node} has seen revision {revision}, which has not arrived here"));
            }
            Notice::Damaged(name) if catalogue.artifacts().any(|artifact| artifact.name() == name) => {
                problems.push(format!("a node could not read the piece {name}"));
            }
            Notice::Lacks { .. } | Notice::Damaged(_) => {}
        }
    }
    if catalogue.fork.is_some() {
        problems.push(
            "a copy of this cluster has used the same backup_to, and this is one of their histories"
                .to_owned(),
        );
    }
    if chains.is_empty() {
        problems.push("nothing can be restored, because there is no full snapshot to begin with".to_owned());
    }
    let chain_object = |chain: &Chain| {
        let last = chain.last();
        let fulls = || catalogue.fulls.iter().filter(|full| (chain.full.end..=last.end).contains(&full.end));
        ChainObject {
            first_rev: chain.full.end.revision,
            first_time: rfc3339(chain.full.time_ms),
            last_rev: last.end.revision,
            last_time: rfc3339(last.time_ms),
            snapshots: fulls().count() as u64,
            size: fulls().chain(&chain.segments).map(Artifact::size).sum(),
        }
    };
    ClusterObject {
        cluster: catalogue.name(),
        origin: catalogue.beginning.map(|beginning| beginning.to_string()),
        chains: chains.iter().map(chain_object).collect(),
        problems,
    }
}

fn text(clusters: &[ClusterObject]) -> String {
    let mut text = String::new();
    for ClusterObject { cluster, origin, chains, problems } in clusters {
        text.push_str(&format!("cluster {cluster}\n"));
        if let Some(origin) = origin {
            text.push_str(&format!("  {origin}\n"));
        }
        for ChainObject { first_rev, first_time, last_rev, last_time, snapshots, size } in chains {
            let span = if first_time == last_time {
                format!("{first_time}, revision {first_rev}")
            } else {
                format!("{first_time} to {last_time}, revisions {first_rev} to {last_rev}")
            };
            let snapshots = count(*snapshots, "full snapshot");
            text.push_str(&format!("  {span} ({snapshots}, {} KiB)\n", size.div_ceil(1024)));
        }
        for problem in problems {
            text.push_str(&format!("  warning: {problem}\n"));
        }
    }
    text
}
