//! The command line, and the environment variables that replace its global flags.

use std::env;
use std::ffi::OsString;

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};

use crate::cli::io::{input, output};
use crate::cli::usage::overview::with_overview;
use crate::cli::usage::{hyphens, mistakes};
use crate::cli::{Arguments, Exit};

/// Parses the command line, and the environment for missing flags. An empty variable counts as not set. Returns the exit if
/// the command line was wrong, or asked for help.
pub(crate) fn parse() -> Result<(Arguments, ArgMatches), Exit> {
    let mut command = Arguments::command();
    let flags = command.get_arguments().filter_map(|flag| {
        let value = flag.get_env().and_then(env::var_os)?;
        Some((flag.get_id().clone(), flag.get_env()?.to_owned(), value))
    });
    for (id, name, value) in flags.collect::<Vec<_>>() {
        match judge(&value) {
            Value::Empty => command = command.mut_arg(id, |flag| flag.env(Resettable::Reset)),
            Value::Quoted => {
                let name = name.display();
                return Err(Exit::Usage.because(format_args!(
                    "the value of {name} begins with a quote; write it without quotes (`docker --env-file` keeps them)"
                )));
            }
            Value::Plain => {}
        }
    }
    let typed = || Arguments::command().mut_args(|flag| flag.env(Resettable::Reset));
    let words: Vec<String> = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let parsed = command.try_get_matches_from_mut(env::args_os()).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp if hyphens::has_false_help(&words) => mistakes::unexpected(&command),
        // Only a command that prints the overview pays for its layout.
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            with_overview(command.clone()).try_get_matches().err().unwrap_or(error)
        }
        // clap counts a variable as an argument, and would list the commands without their groups.
        ErrorKind::MissingSubcommand => with_overview(typed()).try_get_matches().err().unwrap_or(error),
        kind => {
            // The usage in an error must not have flags that only the environment sets.
            let same = typed().try_get_matches().err().filter(|typed| typed.kind() == kind);
            mistakes::without_values(same.unwrap_or(error), &words)
        }
    });
    let parsed = parsed.and_then(|matches| Ok((Arguments::from_arg_matches(&matches)?, matches)));
    parsed.map_err(|error: clap::Error| {
        // A closed stdout or stderr does not change the exit code.
        let _ = error.print();
        if let Some(name) = variable_of(&error, &command) {
            output::note(format_args!("the value comes from the environment variable {name}"));
        }
        if error.use_stderr() { Exit::Usage } else { Exit::Done }
    })
}

/// Returns whether a command line that could not be parsed was meant to run this command.
pub(crate) fn was_meant_as(name: &str) -> bool {
    let program = Arguments::command();
    let command = env::args_os().skip(1).find_map(|word| program.find_subcommand(word));
    command.is_some_and(|command| command.get_name() == name)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Value {
    Empty,
    Quoted,
    Plain,
}

fn judge(value: &OsString) -> Value {
    match value.to_str().map(input::trim) {
        Some("") => Value::Empty,
        Some(text) if text.starts_with(['"', '\'']) => Value::Quoted,
        _ => Value::Plain,
    }
}

/// Returns the variable that contains the invalid value, if the flag is not on the command line.
fn variable_of(error: &clap::Error, command: &clap::Command) -> Option<String> {
    let Some(ContextValue::String(named)) = error.get(ContextKind::InvalidArg) else { return None };
    let flag = command.get_arguments().find(|flag| flag.to_string() == *named)?;
    let long = format!("--{}", flag.get_long()?);
    let is_typed = env::args_os().any(|word| word.to_string_lossy().starts_with(&long));
    let name = flag.get_env().filter(|name| !is_typed && env::var_os(name).is_some())?;
    Some(name.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_and_quoted_values_are_told_apart() {
        let table = [
            ("", Value::Empty),
            (" \r\n", Value::Empty),
            ("\u{feff}", Value::Empty),
            ("\"127.0.0.1:7301\"", Value::Quoted),
            (" 'key'", Value::Quoted),
            ("it's", Value::Plain),
        ];
        for (text, value) in table {
            assert_eq!(judge(&text.into()), value, "{text:?}");
        }
    }
}
