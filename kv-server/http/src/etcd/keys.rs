//! Ranges, puts, deletes, transactions, compactions and hashes. The node performs them; this module checks and converts.

pub(super) mod answer;
pub(super) mod compaction;
pub(super) mod hash;
pub(super) mod kv;
pub(super) mod request;
