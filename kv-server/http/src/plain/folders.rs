//! Keys as files in folders: all keys that go on with the same name up to a `/` count as one entry.

use bytes::Bytes;
use kv_client::api::{FolderEntry, Folders, QuotaStatus, ReadReply, ReadRequest, SpaceReply, SpaceUse};
use kv_server_node::types::Error;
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
    let grouping = Folders { prefix_size, separator: b'/', depth: 1 };
    let mut keys = Vec::new();
    let mut folders = Vec::new();
    loop {
        let mut page = rights.read(gateway, request.clone()).await?;
        let (entries, next) = grouping.group(&request, &mut page);
        for FolderEntry { folder, item } in entries {
            if keys.len() + folders.len() == limit {
                return Ok((ReadReply { items: keys, next: Some(item.key), ..page }, folders));
            }
            match folder {
                Some(folder) => folders.push(folder),
                None => keys.push(item),
            }
        }
        match next {
            Some(next) => request = next,
            None => return Ok((ReadReply { items: keys, next: None, ..page }, folders)),
        }
    }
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
