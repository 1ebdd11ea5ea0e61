//! An operator's checks, page by page: whether a source fits into this cluster, and whether the two are equal.

use std::io;

use bytes::Bytes;
use kv_client_protocol::api::{Finding, InspectRequest, Inspected, KvError, NextPage, SourceConfig};
use kv_server_machine::standby::KeyTotals;
use kv_server_node::service::hook::check_readable;

use super::difference::{Difference, compare, misfit};
use super::memory_estimate::{index_size, memory_shortage};
use super::replicator::Replicator;
use crate::etcd_snapshot::EtcdUsers;
use crate::standby::source::{Access, Depth, Head, KeyPage, Source, SourceError};

/// Inspects a page.
///
/// # Errors
/// [`KvError::Compacted`] if the caller must begin again, and [`KvError::Denied`] if the source does not answer.
pub(crate) async fn inspect(replicator: &Replicator, request: InspectRequest) -> Result<Inspected, KvError> {
    match &request.source {
        Some(config) => check(replicator, config, request.next).await,
        None => verify(replicator, request.next).await,
    }
}

async fn check(
    replicator: &Replicator,
    config: &SourceConfig,
    next: Option<NextPage>,
) -> Result<Inspected, KvError> {
    let source = replicator.link(config, None).map_err(denied)?;
    let mut findings = Vec::new();
    let mut next = match next {
        Some(next) => next,
        None => {
            require_other(replicator, &source.head().await.map_err(denied)?)?;
            begin_check(source.as_ref(), &mut findings).await.map_err(denied)?
        }
    };
    let KeyPage { keys, next: after } =
        source.keys(next.revision, next.from.clone()).await.map_err(denied)?;
    for key in &keys {
        next.key_count += 1;
        next.keys_size += key.key.len() as u64;
        next.values_size += key.value.len() as u64;
        findings.extend(misfit(key).map(|problem| finding(&key.key, problem, false)));
    }
    if after.is_none() {
        findings.extend(lack_of_memory(replicator, &next));
    }
    let is_last = after.is_none();
    Ok(Inspected { findings, next: NextPage { from: after.unwrap_or_default(), ..next }, is_last })
}

/// Fails if a source is this cluster itself.
pub(super) fn require_other(replicator: &Replicator, head: &Head) -> Result<(), KvError> {
    // At its HTTP port, this cluster shows the lower half of its id.
    if replicator
        .node
        .cluster()
        .is_some_and(|own| own == head.cluster || u128::from(own as u64) == head.cluster)
    {
        return Err(KvError::Denied { reason: "these addresses belong to this cluster itself".to_owned() });
    }
    Ok(())
}

/// Checks all that is not a key.
async fn begin_check(source: &dyn Source, findings: &mut Vec<Finding>) -> Result<NextPage, SourceError> {
    if let Access::Etcd { is_on, roles, users, .. } = source.access().await? {
        let mut left_out =
            |problem: &'static str, name: &[u8]| findings.push(finding(name, problem.to_owned(), true));
        EtcdUsers::of(is_on, roles, users, &mut left_out)
            .map_err(|error| SourceError::Refused(error.to_string()))?;
    }
    findings.extend(disagreement(source).await?);
    Ok(NextPage { revision: source.head().await?.revision, ..NextPage::default() })
}

async fn disagreement(source: &dyn Source) -> Result<Option<Finding>, SourceError> {
    Ok(source.disagreement(Depth::Keys).await?.map(|problem| finding(b"", problem, false)))
}

/// Estimates whether this node has the memory and the disk space for the keys.
fn lack_of_memory(replicator: &Replicator, totals: &NextPage) -> Vec<Finding> {
    let mut findings = Vec::new();
    let keys = KeyTotals { count: totals.key_count, size: totals.keys_size };
    findings.extend(memory_shortage(replicator, keys).map(|problem| finding(b"", problem, false)));
    let disk_size = DISK_FACTOR * (index_size(keys) + totals.values_size);
    if let Some(space) = replicator.node.space().ok().filter(|space| space.free < disk_size) {
        let problem = format!(
            "the copy may need {} MiB on each disk, and this node has {} MiB",
            disk_size >> 20,
            space.free >> 20
        );
        findings.push(finding(b"", problem, true));
    }
    findings
}

async fn verify(replicator: &Replicator, next: Option<NextPage>) -> Result<Inspected, KvError> {
    let (_, source) = replicator.source().map_err(denied)?;
    check_readable(&replicator.node)?;
    let next = next.unwrap_or_else(|| NextPage { revision: replicator.revision(), ..NextPage::default() });
    if replicator.revision() < next.revision {
        // Another node has answered the first page.
        return Err(KvError::Deadline);
    }
    let mut page = verify_page(replicator, source.as_ref(), next).await.map_err(denied)?;
    if page.is_last {
        page.findings.extend(disagreement(source.as_ref()).await.map_err(denied)?);
    }
    Ok(page)
}

/// Compares the keys from `next` on with those of the source. This node must have reached their revision.
pub(super) async fn verify_page(
    replicator: &Replicator,
    source: &dyn Source,
    next: NextPage,
) -> Result<Inspected, SourceError> {
    let NextPage { revision, from, key_count, .. } = next;
    let page = source.keys(revision, from.clone()).await?;
    let compared = replicator.node.load(|rows| {
        let is_kept = rows.next_kept(revision) == revision && kv_server_machine::standby::is_whole(rows);
        is_kept.then(|| compare(rows, revision, &from, &page)).transpose()
    });
    let disk = |error: io::Error| SourceError::Unavailable(format!("this node's disk failed: {error}"));
    let compared = compared.await.map_err(disk)?.ok_or(SourceError::Compacted)?;
    let described = |difference| {
        let (key, problem) = match difference {
            Difference::Missing(theirs) => (theirs.key, "only the source has this key"),
            Difference::Changed(theirs) => (theirs.key, "its value, revisions, version or lease differ"),
            Difference::Extra(key) => (key, "the source does not have this key"),
        };
        finding(&key, problem.to_owned(), false)
    };
    Ok(Inspected {
        findings: compared.differences.into_iter().map(described).collect(),
        is_last: compared.next.is_none(),
        next: NextPage {
            revision,
            from: compared.next.unwrap_or_default(),
            key_count: key_count + compared.passed.count,
            ..NextPage::default()
        },
    })
}

fn finding(name: &[u8], problem: String, is_warning: bool) -> Finding {
    let problem = if name.len() > NAME_SIZE_MAX {
        format!("{problem} (this is only the beginning of its name)")
    } else {
        problem
    };
    Finding { name: Bytes::copy_from_slice(&name[..name.len().min(NAME_SIZE_MAX)]), problem, is_warning }
}

/// Returns the error for an operator whose request has failed at the source.
pub(super) fn denied(error: SourceError) -> KvError {
    match error {
        SourceError::Compacted => KvError::Compacted { after: 0 },
        error => KvError::Denied { reason: error.to_string() },
    }
}

/// Maximum size in bytes of the name in a finding.
const NAME_SIZE_MAX: usize = 128;
/// A copy is in the log, in the pile and in the rows, before the first two are removed.
const DISK_FACTOR: u64 = 3;
