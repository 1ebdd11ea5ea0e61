//! Hash of all keys at one revision, with which operators compare members.
//!
//! It reads every value of this node, a page at a time under a pin. Other requests take turns with it.

use std::io;

use bytes::Bytes;
use flate2::Crc;
use kv_client_protocol::api::KvError;
use kv_server_machine::keys::Found;
use kv_server_machine::{compaction, keys};
use raft_node::machine::{Version, VersionsRead};
use raft_node::mvcc::{Compacted, PinError};
use raft_node::outcome::Consistency;
use rpc_core::runtime::{Instant, Runtime};

use crate::replica::refusal;
use crate::service::admit::admission::Load;
use crate::service::admit::origin::Origin;
use crate::service::admit::{AdmissionState, access};
use crate::service::{Running, answer_by};
use crate::types::history::KeysHash;
use crate::types::{Error, RequestContext};

/// Hashes the keys at `revision`. Each page waits for a turn of its own.
pub(in crate::service) async fn hash(
    runtime: &Runtime,
    admission: &AdmissionState,
    running: &Running,
    context: &RequestContext,
    revision: Option<u64>,
    deadline: Instant,
) -> Result<Option<KeysHash>, Error> {
    let node = &running.node;
    // The client may know the revision from another member.
    if revision.is_some_and(|revision| revision > node.look(|_, applied| applied.revision)) {
        access::catch_up(node, deadline).await?;
    } else {
        // The hash includes the writes and compactions that this node has answered.
        let read = node.read(Consistency::Stale, deadline, |_| Ok(())).await;
        read.map_err(|error| refusal::of_read(error, node))?;
    }
    let pin = match revision {
        Some(revision) => node.pin_at(revision).map_err(|Compacted { begin }| compacted(begin))?,
        None => node.pin(),
    };
    let revision = pin.revision();
    let bounds = |rows: &dyn VersionsRead| Ok((rows.span().newest, compaction::last(rows)?));
    let (present, last) = node.read_pinned(&pin, bounds).map_err(lost)?;
    if revision > present {
        return Ok(None);
    }
    if let Some(last) = last.filter(|last| revision < *last) {
        return Err(compacted(last));
    }
    let mut crc = Crc::new();
    // The hash of nothing would be 0, which clients take for a missing one.
    crc.update(b"keys");
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let origin = Origin::Local { context, deadline: runtime.now() + context.timeout };
        let deadline = answer_by(runtime.now(), origin.deadline());
        let mut turn = admission.take_turn(running, origin, &context.login, Load::Range, deadline).await?;
        let page = node.load_pinned(&pin, |rows| read_page(rows, revision, &from)).await.map_err(lost)?;
        page.add_to(&mut crc);
        if let Some(turn) = &mut turn {
            turn.weigh(page.size);
        }
        drop(turn);
        next = page.next;
        tokio::task::yield_now().await;
    }
    Ok(Some(KeysHash { hash: crc.sum(), revision, present, compacted: last }))
}

struct Page {
    keys: Vec<(Found, Bytes)>,
    /// Size of its keys and values in bytes.
    size: usize,
    /// First key of the next page.
    next: Option<Bytes>,
}

impl Page {
    fn add_to(&self, crc: &mut Crc) {
        for (found, value) in &self.keys {
            let Version { revision, created, number, tag: lease, .. } = found.version;
            for number in [found.key.len() as u64, value.len() as u64, revision, created, number, lease] {
                crc.update(&number.to_be_bytes());
            }
            crc.update(&found.key);
            crc.update(value);
        }
    }
}

/// Reads some keys with their values, beginning with `from`.
fn read_page(rows: &dyn VersionsRead, revision: u64, from: &[u8]) -> io::Result<Page> {
    let (found, next) = keys::range(rows, from, None, revision, PAGE_KEYS_MAX, PAGE_SIZE_FULL)?;
    let mut page = Page { keys: Vec::new(), size: 0, next };
    for found in found {
        if page.size >= PAGE_SIZE_FULL {
            page.next = Some(found.key);
            break;
        }
        page.size += found.key.len() + found.version.size as usize;
        let value = found.value(rows)?;
        page.keys.push((found, value));
    }
    Ok(page)
}

fn compacted(after: u64) -> Error {
    KvError::Compacted { after }.into()
}

fn lost(error: PinError) -> Error {
    match error {
        PinError::Lost { oldest } => compacted(oldest),
        PinError::Disk(error) => Error::disk(error),
    }
}

/// Maximum number of keys in a page.
const PAGE_KEYS_MAX: usize = 256;
/// Size in bytes at which a page ends.
const PAGE_SIZE_FULL: usize = 256 * 1024;
