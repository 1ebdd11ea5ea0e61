//! Changes with the states before them. The answer of a node has room for 4 MiB of those; the rest is read here.

use bytes::Bytes;
use kv_client::api::{ChangesReply, KvError};
use kv_port::{Error, Node, RequestContext};

/// Maximum size in bytes of the previous values of several revisions in one answer.
const COLLECTED_SIZE_MAX: usize = 8 << 20;
/// Maximum size in bytes of the previous values of one revision.
const PREVIOUS_SIZE_MAX: usize = 256 << 20;

/// Reads the previous values for which an answer had no room. It then ends before the revision with which
/// they would exceed [`COLLECTED_SIZE_MAX`] bytes, unless that is its first one.
///
/// # Errors
/// Fails as [`Node::read`] does, and with [`KvError::Denied`] if the previous values of the
/// next revision have more than [`PREVIOUS_SIZE_MAX`] bytes.
pub(super) async fn complete(
    node: &dyn Node,
    context: &RequestContext,
    mut reply: ChangesReply,
) -> Result<ChangesReply, Error> {
    let first = reply.changes.first().map(|change| change.revision);
    let (cluster, mut size) = (reply.cluster, 0);
    for change in &mut reply.changes {
        if let Some(request) = change.previous_request(cluster) {
            change.previous = node.read(context.clone(), request).await?.items.pop();
        }
        let value = change.previous.as_ref().and_then(|previous| previous.value.as_ref());
        size += value.map_or(0, Bytes::len);
        let revision = change.revision;
        if size > COLLECTED_SIZE_MAX && Some(revision) != first {
            reply.changes.retain(|change| change.revision < revision);
            return Ok(ChangesReply { revision: revision - 1, ..reply });
        }
        if size > PREVIOUS_SIZE_MAX {
            let reason = format!(
                "the values before revision {revision} have more than {} MiB together: watch from revision {} on, or \
                 without previous values",
                PREVIOUS_SIZE_MAX >> 20,
                revision + 1
            );
            return Err(KvError::Denied { reason }.into());
        }
    }
    Ok(reply)
}
