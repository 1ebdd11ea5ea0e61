//! Allocator, and the time after which it returns free memory to the system.

use std::env;

use kv_server::memory::MEMORY_FULL;
use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_purge_delay};

/// sled allocates and frees a tree node with every insert. With this allocator, a put takes about an eighth
/// less processor time than with that of glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Variable with that time in milliseconds, which the allocator reads itself.
const VARIABLE: &str = "MIMALLOC_PURGE_DELAY";

/// Makes that time hold for whole pages of the allocator too, which by default wait four times as long.
pub(crate) fn use_one_delay() {
    if env::var_os("MIMALLOC_ARENA_PURGE_MULT").is_none() {
        mimalloc::option_set(mi_option_arena_purge_mult, 1);
    }
}

/// Makes a node with little `memory` return what it frees after 10 ms instead of a second, unless the user has set a time.
///
/// Without this, a node that receives large values needs over half as much memory again, and the system ends it.
pub(crate) fn configure(memory: Option<u64>) {
    if memory.is_some_and(|memory| memory < MEMORY_FULL) && env::var_os(VARIABLE).is_none() {
        mimalloc::option_set(mi_option_purge_delay, 10);
    }
    tracing::debug!(purge_delay_ms = mimalloc::option_get(mi_option_purge_delay), "allocator");
}
