//! The command `kv-client`. docs/reference/kv-client.md lists the commands and exit codes that scripts may rely on, and
//! docs/reference/json.md the JSON fields.

mod cli;

/// Bulk commands allocate for each request, which is slow with the allocators of glibc and musl.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    cli::main();
}
