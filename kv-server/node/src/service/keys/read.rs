//! Get and range reads, of the present keys and at earlier revisions.
//!
//! A linearizable read first waits until this node has applied all that the leader has committed. In a standby cluster, it also
//! waits for the source. A stale read waits only for the writes that this node has answered.

use std::io;

use bytes::Bytes;
use kv_client_protocol::api::{
    Age, At, Entry, GetReply, GetRequest, HistoryReply, Item, KeyRange, KeyVersion, KvError, PAGE_COUNT_MAX,
    PAGE_KEYS_MAX, PAGE_SIZE_FULL, RangeReply, RangeRequest, ReadReply, ReadRequest, Versioned,
    VersionsReply, VersionsRequest, Wanted,
};
use kv_server_machine::keys::{Found, PLAIN_SIZE_FULL};
use kv_server_machine::lease::EXPIRY_WRITER;
use kv_server_machine::txn::is_one_key;
use kv_server_machine::{compaction, keys, row_key, standby};
use raft_node::machine::{VersionsRead, Written};
use raft_node::outcome::{self, Consistency, Read};
use rpc_core::runtime::Instant;

use crate::replica::refusal;
use crate::service::Running;
use crate::service::admit::access;
use crate::types::Error;

impl Running {
    /// Reads keys. Only the reads of a standby go on to the [hook](crate::service::hook).
    ///
    /// # Errors
    /// Fails as a read of the node does, or because a standby cannot answer.
    pub(crate) async fn read<T: Send>(
        &self,
        consistency: Consistency,
        deadline: Instant,
        read: impl Fn(&dyn VersionsRead) -> io::Result<T> + Sync,
    ) -> Result<Read<T>, Error> {
        let unless_standby =
            |rows: &dyn VersionsRead| standby::role(rows).is_none().then(|| read(rows)).transpose();
        let found = self.node.load_versions(consistency, deadline, unless_standby).await;
        let Read { value, revision, age } = found.map_err(|error| refusal::of_read(error, &self.node))?;
        match value {
            Some(value) => Ok(Read { value, revision, age }),
            // Boxed because it is large, and few clusters need it.
            None => Box::pin(self.read_on_standby(consistency, deadline, &read)).await,
        }
    }

    /// Waits until this node has all writes that were answered before, here or at the source of a standby.
    ///
    /// # Errors
    /// Fails as a linearizable read does.
    pub async fn catch_up(&self, deadline: Instant) -> Result<(), Error> {
        self.read(Consistency::Linearizable, deadline, |_| Ok(())).await.map(drop)
    }
}

/// Reads the present state of one key, for all APIs. The item lacks a value of more than `size_max` bytes.
pub(super) fn one_key(
    running: &Running,
    key: &[u8],
    size_max: usize,
    consistency: Consistency,
    deadline: Instant,
) -> impl Future<Output = Result<Read<Option<Item>>, Error>> {
    running.read(consistency, deadline, move |rows| {
        let Some(found) = keys::find(rows, key, rows.span().newest)? else { return Ok(None) };
        let value = (found.version.size as usize <= size_max).then(|| found.value(rows)).transpose()?;
        Ok(Some(into_item(found, value)))
    })
}

pub(crate) async fn get(
    running: &Running,
    request: GetRequest,
    deadline: Instant,
) -> Result<GetReply, Error> {
    let GetRequest { key, consistency } = request;
    let Read { value, revision, age: of } =
        one_key(running, &key, usize::MAX, consistency.into(), deadline).await?;
    let value = value.and_then(|item| Some(Versioned { value: item.value?, mod_revision: item.modified }));
    Ok(GetReply { value, revision, age: age(of), leader: running.other_leader() })
}

pub(crate) async fn range(
    running: Running,
    request: RangeRequest,
    deadline: Instant,
) -> Result<RangeReply, Error> {
    // The next page would begin at the same key, and a caller that continues would never finish. Without
    // values, it is a valid request: clients use it to get the revision.
    if request.limit == 0 && request.values {
        return Err(no_limit().into());
    }
    let RangeRequest { keys, limit, values, consistency } = request;
    let page = |rows: &dyn VersionsRead| {
        let what = if values { Wanted::Values } else { Wanted::Keys };
        Page::read(rows, &keys, rows.span().newest, limit, what, &mut 0)
    };
    let Read { value: Page { items, next, .. }, revision, age: of } =
        running.read(consistency.into(), deadline, page).await?;
    let entry = |Item { key, value, modified, .. }| Entry { key, value, mod_revision: modified };
    let entries = items.into_iter().map(entry).collect();
    Ok(RangeReply { entries, next, revision, age: age(of), leader: running.other_leader() })
}

/// Reads a page of keys.
pub(crate) async fn read(
    running: Running,
    request: ReadRequest,
    deadline: Instant,
) -> Result<ReadReply, Error> {
    let ReadRequest { keys, at, limit, what, consistency } = request;
    if limit == 0 && what != Wanted::Keys {
        return Err(no_limit().into());
    }
    if let Some(at) = at {
        // Boxed so that the frequent requests are small.
        Box::pin(reach(&running, at, deadline)).await?;
    } else if what == Wanted::Values && is_one_key(&keys) {
        let Read { value, revision, age: of } =
            one_key(&running, &keys.from, usize::MAX, consistency.into(), deadline).await?;
        let (count, items) = (value.is_some().into(), Vec::from_iter(value));
        let (cluster, leader) = (running.lineage()?, running.other_leader());
        return Ok(ReadReply { items, count, next: None, revision, cluster, age: age(of), leader });
    }
    // An earlier state does not change, but this node may not know yet that it is compacted. A standby has no compactions.
    let is_settled = at.is_some() && running.node.look(|rows, _| standby::role(rows).is_some());
    let consistency = if is_settled { Consistency::Stale } else { consistency.into() };
    let page = |rows: &dyn VersionsRead| {
        let span = rows.span();
        let revision = at.map_or(span.newest, |at| at.revision);
        let kept = compaction::next_readable(rows, revision)?;
        if revision != kept {
            return Ok(Err((revision, span.first, kept)));
        }
        Page::read(rows, &keys, revision, limit, what, &mut 0).map(|page| Ok((page, revision)))
    };
    let Read { value, age: of, .. } = running.read(consistency, deadline, page).await?;
    let (Page { items, count, next }, revision) = value.map_err(|(revision, first, kept)| {
        // A listing has the cluster of its first page. If that was read before the cluster kept any history,
        // the client goes on with the present state.
        match at.is_some_and(|at| at.cluster.is_some()) && revision < first {
            true => KvError::Denied { reason: format!("there is no history before revision {first}") },
            false => KvError::Compacted { after: kept },
        }
    })?;
    let age = if at.is_some() { Age::Linearizable } else { age(of) };
    let (cluster, leader) = (running.lineage()?, running.other_leader());
    Ok(ReadReply { items, count, next, revision, cluster, age, leader })
}

/// Returns the kept versions of a key, with their writers.
pub(crate) async fn versions(
    running: &Running,
    request: VersionsRequest,
    deadline: Instant,
) -> Result<HistoryReply, Error> {
    let VersionsRequest { key, before, limit } = request;
    if let Some(At { cluster: Some(cluster), .. }) = before {
        running.check_lineage(cluster)?;
    }
    let before = before.map_or(u64::MAX, |before| before.revision);
    let all =
        |rows: &dyn VersionsRead| versions_before(rows, &key, before, limit.min(PAGE_KEYS_MAX) as usize);
    let Read { value: (found, more, oldest), revision, .. } =
        running.read(Consistency::Linearizable, deadline, all).await?;
    let (versions, writers) = found.into_iter().unzip();
    let versions = VersionsReply { versions, more, oldest, revision, cluster: running.lineage()? };
    Ok(HistoryReply { versions, writers })
}

/// Versions with their writers, whether there are older ones, and the oldest revision.
type Versions = (Vec<(KeyVersion, Option<String>)>, bool, u64);

fn versions_before(rows: &dyn VersionsRead, key: &Bytes, before: u64, limit: usize) -> io::Result<Versions> {
    let (mut versions, mut size) = (Vec::new(), 0);
    let oldest = compaction::oldest(rows)?;
    let mut kept = rows.versions(&row_key(key));
    // The version that exists at the oldest revision is the last one that clients may see.
    let later_count = kept.partition_point(|version| version.revision > oldest);
    let existed = kept.get(later_count).is_some_and(|version| !version.is_removal());
    kept.truncate(later_count + usize::from(existed));
    kept.retain(|version| version.revision < before);
    if kept.is_empty()
        && let Some(found) = keys::find(rows, key, rows.span().newest)?
        && found.version.revision < before
    {
        // The key is still in a plain row.
        let (item, revision) = (item(rows, &found, true)?, found.version.revision);
        versions.push((KeyVersion { item: Some(item), revision, time_ms: 0 }, None));
    }
    let mut more = false;
    for version in kept {
        if versions.len() == limit || size >= PAGE_SIZE_FULL {
            more = true;
            break;
        }
        let written = rows.version_written(&row_key(key), &version)?;
        size += version.size as usize;
        let found = Found::versioned(key.clone(), version);
        let item = if version.is_removal() { None } else { Some(item(rows, &found, true)?) };
        let found = KeyVersion { item, revision: version.revision, time_ms: written.time_ms };
        versions.push((found, writer(&written)));
    }
    Ok((versions, more, oldest))
}

/// Returns the name of the user who wrote a version, if the store knows it.
pub(crate) fn writer(written: &Written) -> Option<String> {
    let is_user = !written.writer.is_empty() && written.writer != EXPIRY_WRITER;
    is_user.then(|| String::from_utf8_lossy(&written.writer).into_owned())
}

/// Waits until this node has applied a revision. It asks the leader if it has not reached it yet.
pub(crate) async fn reach(running: &Running, at: At, deadline: Instant) -> Result<(), Error> {
    if let Some(cluster) = at.cluster {
        running.check_lineage(cluster)?;
    }
    if running.node.look(|rows, _| rows.span().newest) >= at.revision {
        return Ok(());
    }
    let newest = |rows: &dyn VersionsRead| Ok(rows.span().newest);
    let newest = running.read(Consistency::Linearizable, deadline, newest).await?.value;
    if newest >= at.revision {
        return Ok(());
    }
    Err(KvError::Denied {
        reason: format!("revision {} does not exist yet; the newest is {newest}", at.revision),
    }
    .into())
}

/// Waits until this node has applied a revision that its cluster has committed, even if that is fenced by now.
pub(crate) async fn reach_own(running: &Running, revision: u64, deadline: Instant) -> Result<(), Error> {
    if running.node.look(|rows, _| rows.span().newest) < revision {
        access::catch_up(&running.node, deadline).await?;
    }
    Ok(())
}

/// Page of keys.
pub(crate) struct Page {
    pub(crate) items: Vec<Item>,
    pub(crate) count: u64,
    /// First key of the next page.
    pub(crate) next: Option<Bytes>,
}

impl Page {
    /// Reads a page of the state at `revision`. No entry is applied in the meantime, so it is short. `size`
    /// is the number of bytes read for the same answer so far.
    pub(crate) fn read(
        rows: &dyn VersionsRead,
        KeyRange { from, to }: &KeyRange,
        revision: u64,
        limit: u32,
        what: Wanted,
        size: &mut usize,
    ) -> io::Result<Self> {
        if what == Wanted::Count {
            let limit = limit.min(PAGE_COUNT_MAX) as usize;
            let (count, next) = keys::count(rows, from, to.as_deref(), revision, limit)?;
            return Ok(Self { items: Vec::new(), count: count as u64, next });
        }
        let limit = limit.min(PAGE_KEYS_MAX) as usize;
        let size_max = if what == Wanted::Values { PAGE_SIZE_FULL } else { PLAIN_SIZE_FULL };
        let (found, mut next) = keys::range(rows, from, to.as_deref(), revision, limit, size_max)?;
        let mut items = Vec::with_capacity(found.len());
        for found in found {
            if *size >= PAGE_SIZE_FULL {
                next = Some(found.key);
                break;
            }
            *size += found.key.len() + if what == Wanted::Values { found.version.size as usize } else { 0 };
            items.push(item(rows, &found, what == Wanted::Values)?);
        }
        Ok(Self { count: items.len() as u64, items, next })
    }
}

/// Converts a key to the protocol's type.
pub(crate) fn item(rows: &dyn VersionsRead, found: &Found, with_value: bool) -> io::Result<Item> {
    let value = if with_value { Some(found.value(rows)?) } else { None };
    Ok(into_item(Found::versioned(found.key.clone(), found.version), value))
}

fn into_item(Found { key, version, .. }: Found, value: Option<Bytes>) -> Item {
    Item {
        key,
        value,
        created: version.created,
        modified: version.revision,
        version: version.number,
        lease: (version.tag != 0).then_some(version.tag),
    }
}

fn no_limit() -> KvError {
    KvError::Denied { reason: "a range must have a limit of at least 1 key".to_owned() }
}

fn age(age: outcome::Age) -> Age {
    match age {
        outcome::Age::Linearizable => Age::Linearizable,
        // Rounded up, because the age must never be too low.
        outcome::Age::AtMost(age) => {
            Age::AtMostMs(u64::try_from(age.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX))
        }
        outcome::Age::Unbounded => Age::Unbounded,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_age_is_rounded_up() {
        let of = |nanos| age(outcome::Age::AtMost(Duration::from_nanos(nanos)));
        assert_eq!(of(0), Age::AtMostMs(0));
        assert_eq!(of(1), Age::AtMostMs(1));
        assert_eq!(of(2_000_000), Age::AtMostMs(2));
        assert_eq!(of(2_000_001), Age::AtMostMs(3));
    }
}
