//! Range that asks for the present value of one key. One look at the state answers it, without a pin or memory for pages.

use kv_client_protocol::api::Wanted;
use kv_server_machine::txn::{Op, Range, Txn, is_one_key};
use raft_node::outcome::{Consistency, Read};
use rpc_core::runtime::Instant;

use super::selection::FREE_SIZE;
use crate::service::Running;
use crate::service::keys::read;
use crate::types::Error;
use crate::types::txn::{Branch, Done, Listing, Performed, Ranged};

/// Returns the key of a transaction that is such a range.
pub(super) fn key_of(txn: &Txn) -> Option<&[u8]> {
    let [Op::Range(range)] = &txn.success[..] else { return None };
    let Range {
        keys,
        revision: None,
        wanted: Wanted::Values,
        limit: 1..,
        order: None,
        modified,
        created,
        serializable: _,
    } = range
    else {
        return None;
    };
    let is_unfiltered = [modified, created] == [&(0..=i64::MAX); 2];
    (txn.compare.is_empty() && is_unfiltered && is_one_key(keys)).then_some(&keys.from)
}

/// Returns the answer, or `None` if the value needs memory of its own. The node has caught up in both cases.
pub(super) async fn answer(
    running: &Running,
    key: &[u8],
    consistency: Consistency,
    deadline: Instant,
) -> Result<Option<Performed>, Error> {
    let size_max = FREE_SIZE.saturating_sub(key.len());
    let Read { value: found, revision, .. } =
        read::one_key(running, key, size_max, consistency, deadline).await?;
    let items = match found {
        Some(item) if item.value.is_none() => return Ok(None),
        Some(item) => vec![item],
        None => Vec::new(),
    };
    let count = items.len() as u64;
    let ranged =
        Ranged { revision, keys: Listing { items, reservation: None, rest: None }, count, more: false };
    Ok(Some(Performed { revision, branch: Branch { held: true, results: vec![Done::Range(ranged)] } }))
}
