//! Sizes in sled's file, and the limits that keep its nodes small (rule 3 of [`super`]).

use crate::{KEY_SIZE_MAX, PIECE_SIZE_MAX};

/// Size of one segment of sled's log in bytes, a power of two. The index nodes require 8 MiB: sled shortens a
/// separator only to the point where two adjacent keys differ, so a client can choose keys whose separators
/// all keep their full 4 KiB. As a cost, sled keeps about three buffers of this size, which stay resident as
/// far as they were ever filled.
pub(crate) const SEGMENT_SIZE: usize = 8 * 1024 * 1024;
/// Maximum size of a node in sled's tree. A larger one leaves the log (rule 3). A quarter of a segment, minus
/// its header.
const NODE_SIZE_MAX: usize = SEGMENT_SIZE / 4 - 1024;
/// Maximum number of items in a leaf. A leaf is split above 16 items and merged with a neighbour below 4, and
/// some items can be added during a split.
const LEAF_COUNT_MAX: usize = 16 + 3 + 9;
/// Maximum number of separators in an index node. A node is split above 256 and merged with a neighbour below
/// 64, and some can be added during a split.
const INDEX_COUNT_MAX: usize = 256 + 63 + 9;
/// Upper bound of the bytes that sled adds to each item or separator, including a share of the two bounds of
/// a node.
const ITEM_OVERHEAD: usize = 64;
const _: () = assert!(LEAF_COUNT_MAX * (PIECE_SIZE_MAX + KEY_SIZE_MAX + ITEM_OVERHEAD) < NODE_SIZE_MAX);
const _: () = assert!(INDEX_COUNT_MAX * (KEY_SIZE_MAX + ITEM_OVERHEAD) < NODE_SIZE_MAX);
