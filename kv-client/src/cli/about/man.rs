//! `man [COMMAND]`

use std::io;

use clap::{Args, CommandFactory as _};
use clap_mangen::Man as Page;

use crate::cli::io::output::print;
use crate::cli::{Arguments, Exit};

/// Print the manual page of kv-client, or of one of its commands
///
/// To read it: kv-client man put | man -l -
#[derive(Debug, Args)]
pub(crate) struct Man {
    /// A command, as in `man put` or `man member add`; kv-client itself if omitted
    command: Vec<String>,
}

impl Man {
    pub(crate) fn run(self) -> Exit {
        let page = match page(&self.command) {
            Ok(Some(page)) => page,
            Ok(None) => {
                return Exit::Usage.because(format_args!("there is no command `{}`", self.command.join(" ")));
            }
            Err(error) => return Exit::Failure.because(format_args!("cannot write the page: {error}")),
        };
        print(&page).err().unwrap_or(Exit::Done)
    }
}

/// Returns the page in troff format; `None` if there is no such command.
fn page(path: &[String]) -> io::Result<Option<Vec<u8>>> {
    let mut root = Arguments::command();
    root.build();
    let command = path.iter().try_fold(&root, |command, name| command.find_subcommand(name));
    let Some(command) = command else { return Ok(None) };
    let source = format!("kv-client {}", root.get_version().unwrap_or_default());
    let mut page = Vec::new();
    Page::new(command.clone()).source(source).render(&mut page)?;
    Ok(Some(page))
}
