//! `elect NAME VALUE`

use std::ffi::OsString;

use clap::Args;

use super::hold::{self, Name, TtlFlag};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::signals::Signals;
use crate::cli::io::{input, reader};

/// Campaign in an election, and lead until interrupted
///
/// Waits until the leaders before it have ended, unless --timeout is given. Prints a line when it leads.
#[derive(Debug, Args)]
pub(crate) struct Elect {
    /// Name of the election. Its keys are `NAME/` and the id of a lease
    name: OsString,
    /// Value of the leader, for example its address; `-` reads it from stdin, `@FILE` from a file
    value: OsString,
    #[command(flatten)]
    ttl: TtlFlag,
}

impl Elect {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.lead(context).await.unwrap_or_else(|exit| exit)
    }

    async fn lead(self, context: &Context) -> Result<Exit, Exit> {
        let value = input::value(self.value)?;
        let mut signals = Signals::catch()?;
        let name = Name::new(self.name, context)?;
        // An election has the same keys as a lock.
        let election = self.ttl.lock(&name, context).value(value);
        let held = hold::acquire(&election, &name, &mut signals, reader::end(), context).await?;
        Ok(hold::hold(held, "leading", &name, &mut signals, context).await)
    }
}
