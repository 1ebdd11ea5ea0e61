//! `completions SHELL`

use clap::{Args, CommandFactory as _};
use clap_complete::Shell;

use crate::cli::io::output::print;
use crate::cli::{Arguments, Exit};

/// Print the completions for a shell
///
/// For bash: kv-client completions bash > ~/.local/share/bash-completion/completions/kv-client
#[derive(Debug, Args)]
pub(crate) struct Completions {
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self) -> Exit {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Arguments::command(), "kv-client", &mut script);
        // In the script for bash, clap writes the hyphen of the name in two ways, and then finds no options
        // (clap-rs/clap#6421).
        let script = String::from_utf8_lossy(&script).replace("kv__subcmd__client", "kv__client");
        print(script.as_bytes()).err().unwrap_or(Exit::Done)
    }
}
