//! Formats of the log on disk. All integers are big-endian.
//!
//! Tree `log`, key = index u64:
//! ```text
//! | crc32c u32 | version u8 = 1 | kind u8 | term u64 | node u64 | payload          |   whole entry
//! | crc32c u32 | version u8 = 1 | 3       | term u64 | node u64 | pieces u32 | length u32 |
//!              | crc32c of the payload u32 | kind u8 |                                 entry in pieces
//! ```
//! The checksum covers the key and all bytes after the checksum. `kind`: 0 blank, 1 command (its bytes), 2
//! membership (CBOR). A payload that would make the item larger than [`PIECE_SIZE_MAX`] is stored in tree
//! `log.pieces`, key = index u64 | piece u32, and written *before* its head. Pieces without a head are
//! ignored, and removed at the next start.
//!
//! Tree `meta`: `vote`, `committed`, `purged`, each `| crc32c u32 | version u8 = 1 | CBOR |`.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::alias::EntryOf;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::{EntryPayload, LogId};
use rpc_core::rpc::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk::{
    CutPoint, FlippedBit, LOG_PIECES_TREE, LOG_TREE, PIECE_SIZE_MAX, Store, StoreChange, log_piece_key,
};
use crate::state::newer_format::newer_record;
use crate::types::{Proposal, TypeConfig};

/// Tree of whole entries, and of the heads of entries in pieces.
const HEAD_KEYS: &str = LOG_TREE;
const PIECES: &str = LOG_PIECES_TREE;
pub(super) const META: &str = "meta";
/// Last vote.
pub(crate) const VOTE: &str = "vote";
/// Last log id known to be committed.
pub(crate) const COMMITTED: &str = "committed";
/// Last purged log id.
pub(crate) const PURGED: &str = "purged";

const VERSION: u8 = 1;
const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;
const IN_PIECES: u8 = 3;
/// Size of checksum, version, kind, term and node.
const HEADER_SIZE: usize = 4 + 1 + 1 + 8 + 8;
/// Size of the fields for a payload in pieces: number of pieces, length, checksum and kind.
const PIECES_SIZE: usize = 4 + 4 + 4 + 1;
/// Maximum number of entries that [`read_from`] returns.
const READ_COUNT_MAX: usize = 256;
/// Size in bytes of their payloads at which it ends earlier.
const READ_SIZE_FULL: usize = 4 * 1024 * 1024;

/// Returns the error for a damaged entry.
pub(crate) fn damaged(index: u64, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} is damaged: {what}"))
}

/// Writes an entry. Returns the size of its payload in bytes. A command that fits into one item then shares
/// the memory of that item, of which the store keeps the newest ones in memory too.
pub(crate) fn write(store: &dyn Store, entry: &mut EntryOf<TypeConfig>) -> io::Result<usize> {
    let log_id = entry.log_id();
    let encoded;
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => {
            encoded = Bytes::new();
            (BLANK, &encoded)
        }
        EntryPayload::Normal(Proposal(command)) => (COMMAND, command),
        EntryPayload::Membership(membership) => {
            encoded = codec::encode(membership).map_err(io::Error::other)?;
            (MEMBERSHIP, &encoded)
        }
    };
    let size = payload.len();
    if HEADER_SIZE + size <= PIECE_SIZE_MAX {
        let record = write_head(store, &log_id, kind, payload)?;
        if let EntryPayload::Normal(Proposal(command)) = &mut entry.payload {
            *command = record.slice(HEADER_SIZE..);
        }
    } else {
        let mut count = 0u32;
        for piece in payload.chunks(PIECE_SIZE_MAX).map(|piece| payload.slice_ref(piece)) {
            store.write(&[(PIECES, StoreChange::Insert(&log_piece_key(log_id.index, count), &piece))])?;
            count += 1;
        }
        let length = u32::try_from(size).map_err(|_| io::Error::other("log entry above 4 GiB"))?;
        let mut head = BytesMut::with_capacity(PIECES_SIZE);
        head.put_u32(count);
        head.put_u32(length);
        head.put_u32(crc32c::crc32c(payload));
        head.put_u8(kind);
        write_head(store, &log_id, IN_PIECES, &head)?;
    }
    Ok(size)
}

/// Reads and verifies the entry at `index`, which must exist. Also returns the size that [`write`] returned.
pub(crate) fn read(store: &dyn Store, index: u64) -> io::Result<(EntryOf<TypeConfig>, usize)> {
    let record = store.get(HEAD_KEYS, &index.to_be_bytes())?;
    decode(store, index, &record.ok_or_else(|| damaged(index, "it is missing"))?)
}

/// As [`read`], for some entries from `first` on; none at the end of the log. A crash cannot cause a gap, so an
/// entry that is missing before others was lost.
pub(crate) fn read_from(store: &dyn Store, first: u64) -> io::Result<Vec<(EntryOf<TypeConfig>, usize)>> {
    let (mut entries, mut size) = (Vec::new(), 0);
    for (index, (key, record)) in
        (first..).zip(store.range(HEAD_KEYS, &first.to_be_bytes(), None, READ_COUNT_MAX)?)
    {
        let found = index_of(&key)?;
        if found != index {
            return Err(damaged(index, &format!("it is missing, while entry {found} is there")));
        }
        let (entry, payload_size) = decode(store, index, &record)?;
        entries.push((entry, payload_size));
        size += payload_size;
        if size >= READ_SIZE_FULL {
            break;
        }
    }
    Ok(entries)
}

/// Verifies the item of an entry, and reads its pieces if it has any.
pub(super) fn decode(
    store: &dyn Store,
    index: u64,
    record: &Bytes,
) -> io::Result<(EntryOf<TypeConfig>, usize)> {
    decode_with(&|piece| store.get(PIECES, &log_piece_key(index, piece)), index, record)
}

/// Returns the item of a piece of one entry.
type PieceSource<'a> = dyn Fn(u32) -> io::Result<Option<Bytes>> + 'a;

/// Returns the number of pieces of an entry, unless its item is damaged.
pub(crate) fn piece_count(index: u64, record: &Bytes) -> Option<u32> {
    let head = Head::open(index, record).ok()?;
    if head.kind == IN_PIECES { head.payload.first_chunk().copied().map(u32::from_be_bytes) } else { Some(0) }
}

/// Returns whether a damaged item has the checksum of a valid one, or all that follows it.
pub(crate) fn is_same_entry(damaged: &[u8], valid: &[u8]) -> bool {
    damaged.len() == valid.len() && (damaged[..4] == valid[..4] || damaged[4..] == valid[4..])
}

/// Returns what a damaged entry was if a single bit has flipped. Nothing confirms that.
pub(crate) fn guess_original(store: &dyn Store, index: u64, record: &Bytes) -> Option<EntryOf<TypeConfig>> {
    let correct = |bytes: &mut [u8], difference| {
        FlippedBit::find(bytes.len(), difference).map(|bit| bytes[bit.offset] ^= bit.mask)
    };
    let Some(count) = piece_count(index, record) else {
        let mut guess = record.to_vec();
        let (crc, covered) = guess.split_first_chunk_mut()?;
        let difference = u32::from_be_bytes(*crc) ^ checksum(index, covered);
        correct(covered, difference)?;
        return Some(decode(store, index, &guess.into()).ok()?.0);
    };

    let mut payload = Vec::new();
    for piece in 0..count {
        payload.extend_from_slice(&store.get(PIECES, &log_piece_key(index, piece)).ok()??);
    }
    let difference =
        u32::from_be_bytes(*record.get(HEADER_SIZE + 8..)?.first_chunk()?) ^ crc32c::crc32c(&payload);
    correct(&mut payload, difference)?;
    let pieces =
        |piece: u32| Ok(payload.chunks(PIECE_SIZE_MAX).nth(piece as usize).map(Bytes::copy_from_slice));
    Some(decode_with(&pieces, index, record).ok()?.0)
}

/// As [`decode`], with pieces from anywhere.
pub(crate) fn decode_with(
    pieces: &PieceSource<'_>,
    index: u64,
    record: &Bytes,
) -> io::Result<(EntryOf<TypeConfig>, usize)> {
    let head = Head::open(index, record)?;
    let (kind, payload) = match head.kind {
        IN_PIECES => read_pieces(pieces, index, &head.payload)?,
        kind => (kind, head.payload),
    };
    let size = payload.len();
    let payload = match kind {
        BLANK => EntryPayload::Blank,
        COMMAND => EntryPayload::Normal(Proposal(payload)),
        MEMBERSHIP => {
            let membership = codec::decode(&payload).map_err(|error| damaged(index, &error.to_string()))?;
            EntryPayload::Membership(membership)
        }
        IN_PIECES => return Err(damaged(index, "its pieces are in pieces")),
        other => return Err(newer_record(&format!("log entry {index}"), &format!("kind {other}"))),
    };
    let log_id = LogId::new(LeaderId { term: head.term, node_id: head.node }, index);
    Ok((EntryOf::<TypeConfig>::new(log_id, payload), size))
}

/// Removes all entries below `first`.
pub(crate) fn remove_below(store: &dyn Store, first: u64) -> io::Result<()> {
    store.reach(CutPoint::Purge)?;
    store.remove_range(HEAD_KEYS, &[], Some(&first.to_be_bytes()))?;
    store.remove_range(PIECES, &[], Some(&log_piece_key(first, 0)))
}

/// Removes all entries from `end` on. Removes the heads first, so that pieces that remain after a crash are
/// ignored.
pub(crate) fn remove_from(store: &dyn Store, end: u64) -> io::Result<()> {
    store.reach(CutPoint::Purge)?;
    store.remove_range(HEAD_KEYS, &end.to_be_bytes(), None)?;
    remove_pieces_from(store, end)
}

/// Removes the pieces of entries from `end` on, whose heads were never written.
pub(crate) fn remove_pieces_from(store: &dyn Store, end: u64) -> io::Result<()> {
    store.remove_range(PIECES, &log_piece_key(end, 0), None)
}

/// Writes a record to the tree `meta`.
pub(crate) fn encode_meta<T: Serialize>(store: &dyn Store, name: &str, value: &T) -> io::Result<()> {
    let body = codec::encode(value).map_err(io::Error::other)?;
    let mut record = BytesMut::with_capacity(5 + body.len());
    record.put_u32(0);
    record.put_u8(VERSION);
    record.put_slice(&body);
    let crc = crc32c::crc32c(&record[4..]);
    record[..4].copy_from_slice(&crc.to_be_bytes());
    store.insert(META, name.as_bytes(), &record)
}

/// Reads a record from the tree `meta`.
pub(crate) fn decode_meta<T: DeserializeOwned>(store: &dyn Store, name: &str) -> io::Result<Option<T>> {
    let Some(record) = store.get(META, name.as_bytes())? else { return Ok(None) };
    let damaged = |what: &str| {
        io::Error::new(io::ErrorKind::InvalidData, format!("record `{name}` is damaged: {what}"))
    };
    let (crc, remaining) = record.split_first_chunk::<4>().ok_or_else(|| damaged("it is too short"))?;
    if u32::from_be_bytes(*crc) != crc32c::crc32c(remaining) {
        return Err(damaged("its checksum is wrong"));
    }
    match remaining.split_first() {
        Some((&VERSION, body)) => codec::decode(body).map(Some).map_err(|error| damaged(&error.to_string())),
        Some((0, _)) => Err(damaged("its version is 0")),
        Some((version, _)) => Err(newer_record(&format!("record `{name}`"), &format!("version {version}"))),
        None => Err(damaged("it is empty")),
    }
}

struct Head {
    kind: u8,
    term: u64,
    node: u64,
    payload: Bytes,
}

impl Head {
    fn open(index: u64, record: &Bytes) -> io::Result<Self> {
        let Some((crc, covered @ [version, ..])) = record.split_first_chunk::<4>() else {
            return Err(damaged(index, "its record is too short"));
        };
        if u32::from_be_bytes(*crc) != checksum(index, covered) {
            return Err(damaged(index, "its checksum is wrong"));
        }
        // A later version may have a shorter header.
        if *version > VERSION {
            return Err(newer_record(&format!("log entry {index}"), &format!("version {version}")));
        }
        if *version != VERSION || record.len() < HEADER_SIZE {
            return Err(damaged(index, "its header is invalid"));
        }

        let word = |at: usize| u64::from_be_bytes(std::array::from_fn(|byte| record[at + byte]));
        Ok(Self { kind: record[5], term: word(6), node: word(14), payload: record.slice(HEADER_SIZE..) })
    }
}

/// Writes the item of an entry, and returns it.
fn write_head(
    store: &dyn Store,
    log_id: &openraft::alias::LogIdOf<TypeConfig>,
    kind: u8,
    payload: &[u8],
) -> io::Result<Bytes> {
    let mut record = Vec::with_capacity(HEADER_SIZE + payload.len());
    record.put_u32(0);
    record.put_u8(VERSION);
    record.put_u8(kind);
    record.put_u64(log_id.leader_id.term);
    record.put_u64(log_id.leader_id.node_id);
    record.put_slice(payload);
    let crc = checksum(log_id.index, &record[4..]);
    record[..4].copy_from_slice(&crc.to_be_bytes());
    let record = Bytes::from(record);
    store.reach(CutPoint::Append)?;
    store.write(&[(HEAD_KEYS, StoreChange::Insert(&log_id.index.to_be_bytes(), &record))])?;
    Ok(record)
}

fn checksum(index: u64, remaining: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&index.to_be_bytes()), remaining)
}

fn read_pieces(pieces: &PieceSource<'_>, index: u64, head: &[u8]) -> io::Result<(u8, Bytes)> {
    let Ok(head) = <[u8; PIECES_SIZE]>::try_from(head) else { return Err(damaged(index, "its head is cut")) };
    let number = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| head[at + byte]));
    let (count, length, crc) = (number(0), number(4) as usize, number(8));
    let mut payload = BytesMut::new();
    for piece in 0..count {
        let bytes =
            pieces(piece)?.ok_or_else(|| damaged(index, &format!("piece {piece} of {count} is missing")))?;
        payload.put_slice(&bytes);
    }
    if payload.len() != length || crc32c::crc32c(&payload) != crc {
        return Err(damaged(index, "its pieces do not verify"));
    }
    Ok((head[12], payload.freeze()))
}

pub(super) fn index_of(key: &[u8]) -> io::Result<u64> {
    let key = <[u8; 8]>::try_from(key)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "a key of the log is not an index"))?;
    Ok(u64::from_be_bytes(key))
}
