//! Messages for a command line that is wrong, or that probably does not do what was meant.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command};
use kv_client::shell::quote;

use super::guesses::{self, COMMANDS, OPTIONS, SERVER_COMMANDS, SUBCOMMANDS};
use super::spelling;
use super::words::{Line, option_name, unescaped};

/// Word that looks like an option, but was read as text, because keys and values may begin with a hyphen.
pub(crate) struct Lookalike {
    /// The word without the part from `=` on, which may be a secret.
    option: String,
    /// Description of what was probably meant.
    tip: String,
    /// Way to pass the word as text.
    escape: String,
}

impl Lookalike {
    /// Finds such a word in a line that clap has accepted.
    pub(crate) fn find(program: &Command, mut matches: &ArgMatches, words: &[String]) -> Option<Self> {
        let mut command = program;
        let mut path = Vec::new();
        while let Some((name, inner)) = matches.subcommand() {
            command = command.find_subcommand(name)?;
            matches = inner;
            path.push(name);
        }
        let path = path.join(" ");

        unescaped(words).find_map(|word| {
            let name = option_name(word)?;
            let has_word = |argument: &&Arg| {
                let values = matches.try_get_raw(argument.get_id().as_str()).ok().flatten();
                argument.is_allow_hyphen_values_set()
                    && values.into_iter().flatten().any(|value| value == word)
            };
            let argument = command.get_arguments().find(has_word)?;
            // In `put --trace -- key --trace`, the word before `--` is a real option.
            if argument.is_positional() && words.iter().skip(unescaped(words).count()).any(|it| it == word) {
                return None;
            }

            let option = word.split('=').next()?.to_owned();
            Some(match argument.get_long() {
                Some(long) => Self {
                    tip: format!("`--{long}` needs a value before it"),
                    escape: format!("write `--{long}={}`", quote(&option)),
                    option,
                },
                None => Self {
                    tip: option_tip(command, &path, name)
                        .unwrap_or_else(|| format!("`{path}` has no such option")),
                    escape: "write `--` before it".to_owned(),
                    option,
                },
            })
        })
    }

    pub(crate) fn refusal(&self) -> String {
        let Self { option, tip, escape } = self;
        format!("nothing was sent: `{option}` would be read as text; {tip}. If you mean the text, {escape}")
    }

    pub(crate) fn warning(&self) -> String {
        let Self { option, tip, escape } = self;
        format!("warning: `{option}` is read as text; {tip}. If you mean the text, {escape}")
    }
}

/// Replaces the tips of clap, which compares only spellings. `words` follow the name of the program.
pub(crate) fn advise(mut error: clap::Error, mut program: Command, words: &[String]) -> clap::Error {
    program.build();
    let line = Line::read(&program, words);
    let tip = match (error.kind(), line.unknown_option) {
        (ErrorKind::InvalidSubcommand, _) => {
            error.remove(ContextKind::SuggestedSubcommand);
            error.remove(ContextKind::Suggested);
            line.operands.first().and_then(|word| command_tip(&line, &word.to_lowercase()))
        }
        // clap may have taken the option for a key, and then blames another word.
        (
            ErrorKind::UnknownArgument
            | ErrorKind::MissingRequiredArgument
            | ErrorKind::ArgumentConflict
            | ErrorKind::TooManyValues,
            Some(word),
        ) => {
            error = unknown_option(line.command, word);
            option_name(word).and_then(|name| option_tip(line.command, &line.path, name))
        }
        _ => form_tip(&line, &error),
    };
    if let Some(tip) = tip {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn unknown_option(command: &Command, word: &str) -> clap::Error {
    let option = word.split_once('=').map_or(word, |(option, _)| option);
    let mut error = clap::Error::new(ErrorKind::UnknownArgument).with_cmd(command);
    error.insert(ContextKind::InvalidArg, ContextValue::String(option.to_owned()));
    error.insert(ContextKind::Usage, ContextValue::StyledStr(command.clone().render_usage()));
    error
}

fn command_tip(line: &Line<'_>, word: &str) -> Option<String> {
    if line.command.find_subcommand(word).is_some() {
        return Some(format!("commands are in lower case: `{word}`"));
    }
    let is_outermost = matches!(line.path.as_str(), "" | "help");
    if is_outermost && SERVER_COMMANDS.contains(&word) {
        return Some(format!("this is a command of the server: `kv-server {word}`"));
    }
    let table = if is_outermost { COMMANDS } else { SUBCOMMANDS };
    guesses::tip(table, &line.path, word).or_else(|| {
        Some(format!("a similar command is `{}`", spelling::similar_command(line.command, word)?))
    })
}

fn option_tip(command: &Command, path: &str, name: &str) -> Option<String> {
    let similar = spelling::similar_option(command, name);
    if similar == Some(name) {
        return Some(format!("write `--{name}`, with two hyphens and after the command"));
    }
    guesses::tip(OPTIONS, path, name).or_else(|| Some(format!("the option is `--{}`", similar?)))
}

/// Returns a tip for arguments in the order or number that another program takes.
fn form_tip(line: &Line<'_>, error: &clap::Error) -> Option<String> {
    let path = line.path.as_str();
    let mut blamed =
        [ContextKind::InvalidArg, ContextKind::PriorArg].into_iter().filter_map(|kind| error.get(kind));
    let blames_prefix = blamed.any(|argument| argument.to_string().starts_with("--prefix"));
    let tip = match (error.kind(), path, &line.operands[..]) {
        (
            ErrorKind::InvalidValue | ErrorKind::ArgumentConflict,
            "list" | "watch" | "audit" | "export" | "delete",
            [_],
        ) if blames_prefix => {
            return Some(format!(
                "a prefix follows the option, without another key: `kv-client {path} --prefix PREFIX`"
            ));
        }
        // redis-cli has options without hyphens: SET KEY VALUE EX 30.
        (ErrorKind::UnknownArgument, "put", [_, _, word, ..]) => match word.to_lowercase().as_str() {
            "ex" | "px" | "nx" | "xx" | "keepttl" => return guesses::tip(OPTIONS, path, word),
            _ => "put quotes around a value with spaces",
        },
        (ErrorKind::MissingRequiredArgument, "put", [_]) => {
            "the value follows the key after a space; `-` reads it from stdin, and `@FILE` from a file"
        }
        (ErrorKind::UnknownArgument, "get" | "list", [_, _, ..]) => {
            "`kv-client list PREFIX` and `kv-client list --from KEY --to KEY` read several keys"
        }
        (ErrorKind::UnknownArgument, "delete", [_, _, ..]) => "`kv-client txn` removes several keys at once",
        (ErrorKind::UnknownArgument, "lock" | "watch", [_, _, ..]) => "write `--` before the command to run",
        _ => return None,
    };
    Some(tip.to_owned())
}
