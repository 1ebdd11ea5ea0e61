//! The command `kv-client`. docs/reference/kv-client.md lists the commands and exit codes that scripts may rely on, and
//! docs/reference/json.md the JSON fields.

mod cli;

fn main() {
    cli::main();
}
