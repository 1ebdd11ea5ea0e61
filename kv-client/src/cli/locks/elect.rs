//! `elect NAME VALUE`

use std::env;
use std::ffi::OsString;
use std::future::pending;

use clap::Args;

use super::guarded;
use super::hold::{self, Name, TtlFlag};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::job::CommandLine;
use crate::cli::io::job::keeper::Keeper;
use crate::cli::io::signals::Signals;
use crate::cli::io::{input, reader};

/// Campaign in an election, and lead until interrupted or while a command runs
///
/// Waits until the leaders before it have ended, unless --timeout is given. Prints a line when it leads, or runs the
/// command as `lock` does.
#[derive(Debug, Args)]
pub(crate) struct Elect {
    /// Name of the election. Its keys are `NAME/` and the id of a lease
    name: OsString,
    /// Value of the leader, for example its address; `-` reads it from stdin, `@FILE` from a file
    value: OsString,
    #[command(flatten)]
    ttl: TtlFlag,
    /// Command to run, after `--`. kv-client exits with its code
    #[arg(value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Elect {
    pub(crate) fn runs_command(&self) -> bool {
        !self.command.is_empty()
    }

    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.lead(context).await.unwrap_or_else(|exit| exit)
    }

    async fn lead(self, context: &Context) -> Result<Exit, Exit> {
        // The name and the value may follow `--` too, so clap cannot check this.
        if self.runs_command() && env::args_os().nth_back(self.command.len()).is_none_or(|word| word != "--")
        {
            return Err(
                Exit::Usage.because("too many arguments: put the value in quotes, or a command after `--`")
            );
        }
        let value = input::value(self.value.clone())?;
        // Ctrl-Z stops a keeper that waits. Otherwise its command would start while the shell shows it as stopped.
        let mut signals = if self.runs_command() { Signals::catch_ends()? } else { Signals::catch()? };
        let name = Name::new(self.name, context)?;
        // An election has the same keys as a lock.
        let election = self.ttl.lock(&name, context).value(value);
        let Some(command) = CommandLine::new(&self.command) else {
            let held = hold::acquire(&election, &name, &mut signals, reader::end(), context).await?;
            return Ok(hold::hold(held, "leading", &name, &mut signals, context).await);
        };

        let mut keeper = Keeper::new(&mut signals, &context.runtime)?;
        let held = hold::acquire(&election, &name, &mut signals, pending(), context).await?;
        let ran = guarded::run(command, &held, &name, &mut keeper, &mut signals, context).await;
        Ok(hold::release(held, ran.unwrap_or_else(|exit| exit), &name, context).await)
    }
}
