//! Keys as files in folders: all keys that go on with the same name up to a `/` count as one entry.

use bytes::Bytes;
use kv_client::api::{KeyRange, QuotaStatus, ReadReply, ReadRequest, SpaceReply, SpaceUse};
use kv_port::Error;
use serde::Serialize;

use super::rights::Rights;
use super::text::KeyObject;
use crate::request::gateway::Gateway;

/// Returns the keys that lie directly in a folder, and the folders there, up to the limit of the request for both
/// together. Names begin behind `prefix_size` bytes. The keys of a folder are skipped, however many they are.
pub(super) async fn read(
    gateway: &Gateway,
    rights: &Rights,
    mut request: ReadRequest,
    prefix_size: usize,
) -> Result<(ReadReply, Vec<Bytes>), Error> {
    let limit = request.limit as usize;
    let (mut keys, mut folders) = (Vec::new(), Vec::<Bytes>::new());
    loop {
        let mut page = rights.read(gateway, request.clone()).await?;
        let next = request.next(&page);
        for item in std::mem::take(&mut page.items) {
            if folders.last().is_some_and(|folder| item.key.starts_with(folder)) {
                continue;
            }
            if keys.len() + folders.len() == limit {
                let next = Some(item.key);
                return Ok((ReadReply { items: keys, next, ..page }, folders));
            }
            match folder_of(&item.key, prefix_size) {
                Some(folder) => folders.push(folder),
                None => keys.push(item),
            }
        }
        let behind = |next: &ReadRequest| match folders.last() {
            Some(folder) if next.keys.from.starts_with(folder) => KeyRange::of_prefix(folder.clone()).to,
            _ => Some(next.keys.from.clone()),
        };
        match next.and_then(|next| Some((behind(&next)?, next))) {
            Some((from, next)) if next.keys.to.as_ref().is_none_or(|to| from < *to) => {
                request = ReadRequest { keys: KeyRange { from, ..next.keys }, ..next };
            }
            _ => return Ok((ReadReply { items: keys, next: None, ..page }, folders)),
        }
    }
}

/// Returns the name of a key up to the next `/`, if it has one behind `prefix_size` bytes.
fn folder_of(key: &Bytes, prefix_size: usize) -> Option<Bytes> {
    let length = key.get(prefix_size..)?.iter().position(|byte| *byte == b'/')?;
    Some(key.slice(..=prefix_size + length))
}

/// Space of a folder and of its largest children, as `kv-client du` prints it.
#[derive(Serialize)]
pub(super) struct SpaceObject<'a> {
    rev: u64,
    total: SpaceUse,
    children: Vec<ChildObject<'a>>,
    omitted: u64,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    quotas: &'a [QuotaStatus],
}

#[derive(Serialize)]
struct ChildObject<'a> {
    #[serde(flatten)]
    key: KeyObject<'a>,
    #[serde(flatten)]
    used: SpaceUse,
}

impl<'a> SpaceObject<'a> {
    pub(super) fn new(space: &'a SpaceReply) -> Self {
        let children =
            space.children.iter().map(|it| ChildObject { key: KeyObject::new(&it.key, None), used: it.used });
        Self {
            rev: space.revision,
            total: space.total,
            children: children.collect(),
            omitted: space.omitted,
            quotas: &space.quotas,
        }
    }
}
