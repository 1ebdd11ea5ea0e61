//! Comparison of the members of etcd. A standby reads from one of them, and by default etcd does not compare them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use kv_server_cluster::standby::source::{Depth, Source, SourceError};

use super::channel::Channel;
use super::{Etcd, users};
use crate::etcd::message::{HashKvResponse, HashRequest};

/// Linearizable answers of one member.
struct Reading<'a> {
    channel: &'a Channel,
    revision: u64,
    /// Revision of the users; `None` for etcd 3.4.
    access: Option<u64>,
}

/// Returns a sentence if two of the members that answer have different states.
pub(super) async fn disagreement(etcd: &Etcd, depth: Depth) -> Result<Option<String>, SourceError> {
    // The password must not travel in clear text only because a member names such an address.
    let allows_plain = etcd.channels.iter().any(|channel| !channel.is_secure());
    let named: BTreeSet<String> = etcd.members().await?.into_iter().collect();
    let further: Vec<Channel> = named
        .iter()
        .filter(|url| etcd.channels.iter().all(|given| given.url() != *url))
        .filter_map(|url| Channel::new(Arc::clone(&etcd.dialer), url).ok())
        .filter(|channel| allows_plain || channel.is_secure())
        .collect();

    let earlier = read_all(etcd, etcd.channels.iter().chain(&further).collect()).await;
    let later = read_all(etcd, earlier.iter().map(|reading| reading.channel).collect()).await;
    let mut found = earlier.iter().find_map(|one| later.iter().find_map(|other| lag(one, other)));
    if found.is_none() && depth == Depth::Keys && later.len() > 1 {
        found = other_hash(&later).await;
    }
    Ok(found.map(|found| {
        format!("the members of etcd disagree: {found}. Stop the one that is wrong, and remove it from etcd")
    }))
}

async fn read_all<'a>(etcd: &Etcd, channels: Vec<&'a Channel>) -> Vec<Reading<'a>> {
    join_all(channels.into_iter().map(|channel| read(etcd, channel))).await.into_iter().flatten().collect()
}

async fn read<'a>(etcd: &Etcd, channel: &'a Channel) -> Option<Reading<'a>> {
    let revision = etcd.head_at(channel).await.ok()?.revision;
    // The lowest bit says whether authentication is on, and may fall.
    let access = users::version(etcd, channel).await.ok().flatten().map(|version| version / 2);
    Some(Reading { channel, revision, access })
}

/// Describes what a `later` reading lacks of an `earlier` one.
fn lag(earlier: &Reading<'_>, later: &Reading<'_>) -> Option<String> {
    let (ahead, behind) = (earlier.channel.url(), later.channel.url());
    if later.revision < earlier.revision {
        return Some(format!(
            "{ahead} has revision {}, but {behind} has {}",
            earlier.revision, later.revision
        ));
    }
    (later.access? < earlier.access?)
        .then(|| format!("{ahead} has a change of users or roles that {behind} lacks"))
}

/// Describes two members with different keys.
async fn other_hash(members: &[Reading<'_>]) -> Option<String> {
    let revision = members.iter().map(|member| member.revision).min()?;
    let request = HashRequest { revision: revision.cast_signed() };
    let asked = members.iter().map(|it| it.channel.call_large("etcdserverpb.Maintenance/HashKV", &request));
    // A hash covers the history since the last compaction.
    let mut by_compaction = BTreeMap::new();
    for (member, answer) in members.iter().zip(join_all(asked).await) {
        let Ok(HashKvResponse { hash, compact_revision, .. }) = answer else { continue };
        let url = member.channel.url();
        let (first_url, first_hash) = *by_compaction.entry(compact_revision).or_insert((url, hash));
        if first_hash != hash {
            return Some(format!("{first_url} and {url} have different hashes at revision {revision}"));
        }
    }
    None
}
