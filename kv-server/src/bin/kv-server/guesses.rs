//! Tips for commands and options that this program does not have.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Commands of `kv-client` that this program lacks.
const CLIENT_COMMANDS: &str = "get put set cas incr delete del list ls watch history audit txn batch import export \
    revert resolve lease lock elect flow status trace member leader follow user role auth key admin health wait bench";

/// Words that people try, each list with its tip.
const GUESSES: &[(&str, &str)] = &[
    (
        "start serve server agent up daemon node cluster",
        "`kv-server dev` runs a cluster on this machine, and `kv-server run` runs one node",
    ),
    ("stop shutdown down restart kill", "a node stops at SIGTERM or Ctrl-C; for a service, use systemctl"),
    ("reload", "a node reads its keys and certificates again at SIGHUP; other settings need a restart"),
    (
        "snapshot save dump create restore",
        "`kv-client snapshot save FILE` saves a snapshot, `kv-server verify FILE` checks it, and \
         `kv-server restore FILE` creates a cluster from it",
    ),
    ("info stats state ping endpoint", "`kv-client status` shows the state of every node"),
    ("members join leave remove", "`kv-client member` lists and changes the members"),
    ("kv keys rm", "`kv-client` reads and writes keys"),
    (
        "check validate config",
        "`kv-server run --check` checks the settings, and `kv-server inspect DIR` the data",
    ),
    ("setup bootstrap install", "`kv-server init` writes the files for a new cluster"),
    ("defrag compact", "the store compacts its history and reuses its space by itself"),
];

/// Commands and options that replace or discard data. A similar spelling is no reason to suggest them.
const DESTRUCTIVE: &str = "set-aside start-over hand-back recover restore --rebuild --drop-old --force --yes";

/// Replaces the tips of clap, which compares only spellings, and hides a wrong value, which may contain a password.
pub(crate) fn advise(mut error: clap::Error) -> clap::Error {
    if error.kind() == ErrorKind::ValueValidation {
        error.insert(ContextKind::InvalidValue, ContextValue::String("...".to_owned()));
    }
    if error.kind() == ErrorKind::UnknownArgument
        && error.get(ContextKind::InvalidArg).is_some_and(|word| !word.to_string().starts_with('-'))
    {
        error.insert(ContextKind::InvalidArg, ContextValue::String("...".to_owned()));
    }
    if let Some(ContextValue::String(option)) = error.get(ContextKind::SuggestedArg)
        && has(DESTRUCTIVE, option)
    {
        error.remove(ContextKind::SuggestedArg);
        // The usage repeats the suggestion.
        error.remove(ContextKind::Usage);
    }
    if let Some(ContextValue::Strings(mut similar)) = error.remove(ContextKind::SuggestedSubcommand) {
        error.remove(ContextKind::Suggested);
        similar.retain(|command| !has(DESTRUCTIVE, command));
        if !similar.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
        }
    }
    if let Some(tip) = tip(&error) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip(error: &clap::Error) -> Option<String> {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return None;
    }
    let word = error.get(ContextKind::InvalidSubcommand)?.to_string().to_lowercase();
    if has(CLIENT_COMMANDS, &word) {
        return Some(format!("this is a command of the client: `kv-client {word}`"));
    }
    GUESSES.iter().find(|(words, _)| has(words, &word)).map(|(_, tip)| (*tip).to_owned())
}

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    fn message(line: &str) -> String {
        advise(Cli::command().try_get_matches_from(line.split(' ')).unwrap_err()).to_string()
    }

    #[test]
    fn a_guess_leads_to_the_command_that_was_meant() {
        for (line, expected) in [
            ("kv-server status", "`kv-client status`"),
            ("kv-server start", "`kv-server dev`"),
            ("kv-server snapshot restore file", "`kv-server restore FILE`"),
            ("kv-server backup restore", "`kv-server restore FILE`"),
            ("kv-server inspct", "'inspect'"),
            ("kv-server --help", "Commands:\n  dev "),
        ] {
            assert!(message(line).contains(expected), "{}", message(line));
        }
    }

    #[test]
    fn a_wrong_value_is_not_repeated() {
        for line in ["kv-server run --id 1 secret", "kv-server init https://root:secret@node"] {
            assert!(!message(line).contains("secret"), "{}", message(line));
        }
    }

    #[test]
    fn nothing_destructive_is_suggested_for_its_spelling() {
        for words in ["status", "settings", "reset", "restart", "recovr", "handle", "run --rebuil"] {
            let message = message(&format!("kv-server {words}"));
            assert!(!DESTRUCTIVE.split(' ').any(|name| message.contains(name)), "{message}");
        }
    }
}
