//! Keys as files in folders: all keys that go on with the same name up to a `/` count as one entry.

use bytes::Bytes;
use kv_client::api::{FolderEntry, Folders, ReadReply, ReadRequest};
use kv_server_node::types::Error;

use super::rights::Rights;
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
