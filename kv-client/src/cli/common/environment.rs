//! The command line, and the environment variables and the file that replace its global flags.

use std::env;
use std::ffi::OsString;
use std::process;

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};

use super::settings;
use crate::cli::io::{input, output};
use crate::cli::{Arguments, Command, Exit};

/// Parses the command line, and the environment and the settings file for missing flags. An empty variable counts
/// as not set. Wrong usage ends the process.
pub(crate) fn parse() -> Arguments {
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
                let exit = Exit::Usage.because(format_args!(
                    "the value of {name} begins with a quote; write it without quotes (`docker --env-file` keeps them)"
                ));
                process::exit(exit.code());
            }
            Value::Plain => {}
        }
    }
    let typed = || Arguments::command().mut_args(|flag| flag.env(Resettable::Reset));
    let parsed = match command.try_get_matches_from_mut(env::args_os()) {
        Ok(matches) if has_hyphens(&matches) => {
            // It may be the user's text, so the command runs.
            if let Some(sentence) =
                misspelt_flag(typed(), env::args_os()).and_then(|error| doubt(&error, &matches, &command))
            {
                output::note(sentence);
            }
            Ok(matches)
        }
        Err(error) if error.use_stderr() => {
            // The usage in an error must not have flags that only the environment sets.
            let same = || typed().try_get_matches().err().filter(|typed| typed.kind() == error.kind());
            Err(misspelt_flag(typed(), env::args_os()).or_else(same).unwrap_or(error))
        }
        parsed => parsed,
    };
    let parsed = parsed.and_then(|matches| Ok((Arguments::from_arg_matches(&matches)?, matches)));
    let (mut arguments, matches) = parsed.unwrap_or_else(|error| {
        // A closed stdout or stderr does not change the exit code.
        let _ = error.print();
        if let Some(name) = variable_of(&error, &command) {
            output::note(format_args!("the value comes from the environment variable {name}"));
        }
        process::exit(error.exit_code())
    });
    if matches!(arguments.command, Command::Remote(_))
        && let Err(exit) = settings::apply(&mut arguments.global, &matches)
    {
        process::exit(exit.code());
    }
    arguments
}

/// Returns a note about a word that looks like an option and was read as text: it is similar to an option, or
/// stands in the place of the key. Values may be any text.
fn doubt(error: &clap::Error, matches: &ArgMatches, command: &clap::Command) -> Option<String> {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return None };
    let advice = "Write `--` before text that looks like an option";
    if let Some(flag) = error.get(ContextKind::SuggestedArg) {
        return Some(format!("`{word}` is read as text; the option is `{flag}`. {advice}"));
    }
    let (name, matches) = matches.subcommand()?;
    let key = command.find_subcommand(name)?.get_positionals().next()?;
    let mut first = matches.try_get_raw(key.get_id().as_str()).ok()??;
    let is_key = first.next()?.as_encoded_bytes().starts_with(word.as_bytes());
    let meant = match (name, word.as_str()) {
        ("delete", "--all") => "; all keys are `--from \"\"`",
        ("get", "--all" | "--prefix") => "; several keys are `kv-client list`",
        _ => "",
    };
    is_key.then(|| format!("`{word}` is read as text: `{name}` has no such option here{meant}. {advice}"))
}

/// Returns whether an argument of the command begins with two hyphens.
fn has_hyphens(matches: &ArgMatches) -> bool {
    let Some((_, matches)) = matches.subcommand() else { return false };
    let values = matches.ids().filter_map(|id| matches.try_get_raw(id.as_str()).ok().flatten());
    values.flatten().any(|value| value.as_encoded_bytes().starts_with(b"--"))
}

/// Returns the error for a word like `--valeus`, which would be taken for a key or a value, because these may
/// begin with a hyphen.
fn misspelt_flag(command: clap::Command, words: impl Iterator<Item = OsString>) -> Option<clap::Error> {
    let strict = |argument: clap::Arg| match argument.is_positional() {
        true => argument.allow_hyphen_values(false),
        false => argument,
    };
    let error = command.mut_subcommands(|it| it.mut_args(strict)).try_get_matches_from(words).err()?;
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return None };
    let name = word.strip_prefix("--")?.split('=').next()?;
    let is_flag = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    (error.kind() == ErrorKind::UnknownArgument && is_flag).then_some(error)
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
    fn a_misspelt_flag_is_not_taken_for_a_key_or_a_value() {
        let suggested = |line: &str| {
            let words = line.split(' ').map(OsString::from);
            let error = misspelt_flag(Arguments::command(), words)?;
            Some(error.get(ContextKind::SuggestedArg).map(ToString::to_string).unwrap_or_default())
        };
        for (line, expected) in [
            ("kv-client list --value", Some("--values")),
            ("kv-client watch --previos", Some("--previous")),
            ("kv-client cas counter --absnt 1", Some("--absent")),
            ("kv-client put --tll=5s key", Some("--ttl")),
            ("kv-client list --values", None),
            ("kv-client list -- --value", None),
            ("kv-client list --from --value", None),
            ("kv-client put temperature -5", None),
            ("kv-client put certificate -----BEGIN", None),
            ("kv-client lock name -- command --tll", None),
        ] {
            assert_eq!(suggested(line).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn an_unknown_option_in_the_place_of_a_key_is_named() {
        let reported = |line: &str| {
            let words = || line.split(' ').map(OsString::from);
            let mut command = Arguments::command();
            let matches = command.try_get_matches_from_mut(words()).unwrap();
            doubt(&misspelt_flag(Arguments::command(), words())?, &matches, &command)
        };
        for (line, sentence) in [
            (
                "kv-client get --prefix",
                "`--prefix` is read as text: `get` has no such option here; several keys are `kv-client list`.",
            ),
            (
                "kv-client delete --all",
                "`--all` is read as text: `delete` has no such option here; all keys are `--from \"\"`.",
            ),
            ("kv-client put --tll 5", "`--tll` is read as text; the option is `--ttl`."),
            ("kv-client put key --all", ""),
            ("kv-client delete -- --all", ""),
        ] {
            let reported = reported(line).unwrap_or_default();
            assert!(
                reported.starts_with(sentence) && reported.is_empty() == sentence.is_empty(),
                "{line}: {reported}"
            );
        }
    }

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
