//! Files of bbolt, the database of etcd.
//!
//! ```text
//! file    pages of one size, usually 4 KiB; a large page continues in the next ones. All numbers are little-endian
//! page    id u64 | flags u16 | count u16 | number of further pages u32 | content
//! meta    pages 0 and 1: magic u32 | version u32 | page size u32 | 0 u32 | root bucket | page of the free list u64 |
//!         number of pages u64 | transaction u64 | FNV-1a u64 of all that. The later valid one counts
//! bucket  page of its tree u64, or 0 if its only page follows here | sequence u64
//! leaf    count x (flags u32 (1: a bucket) | position u32 | key size u32 | value size u32) | keys and values
//! branch  count x (position u32 | key size u32 | page u64) | keys
//! ```
//! Positions count from the element that has them.
//!
//! This module knows nothing of etcd's keys.

mod read;
mod write;

pub(crate) use read::Reader;
pub(crate) use write::{Bucket, Layout};

/// Size of the header of a page in bytes.
const PAGE_HEADER_SIZE: usize = 16;
/// Size of an element of a leaf or branch in bytes.
const ELEMENT_SIZE: usize = 16;
/// Size of the fields of a meta page before its checksum.
const META_SIZE: usize = 56;
/// Size of a bucket in bytes.
const BUCKET_SIZE: usize = 16;
const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREE_LIST: u16 = 16;
/// Flag of a leaf element whose value is a bucket.
const IS_BUCKET: u32 = 1;

/// Returns the checksum of a meta page: FNV-1a with 64 bits.
pub(crate) fn checksum(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
