//! Shell completions and manual pages, generated from the definition of the command line.

use clap::error::ErrorKind;
use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use crate::process::exit::Exit;
use crate::process::output::print;

/// Arguments of `kv-server completions`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell that reads the completions
    shell: Shell,
}

/// Arguments of `kv-server man`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ManArgs {
    /// Command that the page describes, as in `run`; the whole program if omitted
    command: Option<String>,
}

/// Prints a script that completes the commands and options of `program` in a shell.
pub(crate) fn completions(args: &CompletionsArgs, mut program: Command) -> Result<(), Exit> {
    let name = program.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut program, name, &mut script);
    // In the script for bash, clap writes the hyphen of the name in two ways, and then finds no options
    // (clap-rs/clap#6421).
    print(&String::from_utf8_lossy(&script).replace("kv__subcmd__server", "kv__server"))
}

/// Prints the manual page of `program` or of one of its commands.
pub(crate) fn man(args: &ManArgs, mut program: Command) -> Result<(), Exit> {
    program.build();
    let source = format!("kv-server {}", program.get_version().unwrap_or_default());
    let command = match &args.command {
        None => program,
        Some(name) => match program.find_subcommand(name) {
            Some(command) => command.clone(),
            None => program.error(ErrorKind::InvalidSubcommand, format!("no command `{name}`")).exit(),
        },
    };
    let mut page = Vec::new();
    Man::new(command).source(source).render(&mut page).map_err(Exit::Output)?;
    print(&page)
}
