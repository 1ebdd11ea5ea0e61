//! Errors of the command line. They name options, and never repeat a value, which may be a secret.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Returns an error of clap without the values in it. `words` follow the name of the program.
pub(crate) fn without_values(mut error: clap::Error, words: &[String]) -> clap::Error {
    if let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue)
        && !value.is_empty()
    {
        error.insert(ContextKind::InvalidValue, ContextValue::String("...".to_owned()));
    }

    if error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(blamed)) = error.get(ContextKind::InvalidArg)
        && !is_option(blamed, words)
    {
        error.remove(ContextKind::InvalidArg);
        return with_tip(error);
    }
    error
}

/// Returns the error for a word that is neither an option nor a value.
pub(crate) fn unexpected(program: &Command) -> clap::Error {
    with_tip(clap::Error::new(ErrorKind::UnknownArgument).with_cmd(program))
}

/// Returns whether the text that clap blames is spelled like an option, and is not just the first letter of a word.
fn is_option(blamed: &str, words: &[String]) -> bool {
    blamed.starts_with('-')
        && blamed.bytes().all(|byte| byte == b'-' || byte.is_ascii_lowercase())
        && words.iter().any(|word| word.split('=').next() == Some(blamed))
}

/// Replaces the tips of clap, which repeat the word.
fn with_tip(mut error: clap::Error) -> clap::Error {
    let tip = "put quotes around a value with spaces, and `--` before one that begins with a hyphen";
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}
