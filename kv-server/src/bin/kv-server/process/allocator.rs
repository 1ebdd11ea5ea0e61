//! Allocator, and the time after which it returns free memory to the system.

use std::env;
use std::os::unix::process::CommandExt;

use super::runtime::this_command;

/// sled allocates and frees a tree node with every insert. With this allocator, a put takes about an eighth
/// less processor time than with that of glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Variable with that time in milliseconds. The allocator reads it before `main`.
const VARIABLE: &str = "MIMALLOC_PURGE_DELAY";
const DELAY: &str = "10";

/// Makes the allocator return free memory after [`DELAY`] instead of a second, unless the user has set a
/// time.
///
/// Without it, a node that receives large values needs over half as much memory again, and the system ends it
/// if it has little. The process starts again for this, with the same id.
pub(crate) fn return_memory_soon() {
    if env::var_os(VARIABLE).is_none()
        && let Ok(mut command) = this_command()
    {
        // This only returns if it fails, and then the node runs as it is.
        let _ = command.env(VARIABLE, DELAY).exec();
    }
}
