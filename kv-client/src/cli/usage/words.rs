//! Roles of the words on a command line. Unlike clap, this also reads a line that is wrong.

use clap::{Arg, Command};

/// Command line up to `--`.
pub(super) struct Line<'a> {
    /// Innermost command that the line names.
    pub(super) command: &'a Command,
    /// Full name of that command, as in `member add`. It is empty for the program itself.
    pub(super) path: String,
    /// Words that are neither commands, options nor the values of options.
    pub(super) operands: Vec<&'a str>,
    /// First word that looks like an option, but is none of this command.
    pub(super) unknown_option: Option<&'a str>,
}

impl<'a> Line<'a> {
    /// Reads the words after the name of the program, which must be [built](Command::build).
    pub(super) fn read(program: &'a Command, words: &'a [String]) -> Self {
        let mut command = program;
        let mut path = Vec::new();
        let mut operands = Vec::new();
        let mut unknown_option = None;
        let mut words = unescaped(words);
        while let Some(word) = words.next() {
            if let Some(option) = option_of(command, word) {
                if option.get_action().takes_values() && !word.contains('=') {
                    words.next();
                }
            } else if option_name(word).is_some() {
                if !has_reached_program(command, operands.len()) {
                    unknown_option.get_or_insert(word);
                }
            } else if let Some(inner) = command.find_subcommand(word).filter(|_| operands.is_empty()) {
                command = inner;
                path.push(inner.get_name());
            } else {
                operands.push(word);
            }
        }
        Self { command, path: path.join(" "), operands, unknown_option }
    }
}

/// Returns whether the operands include a program to run, whose own options follow, as in `lock NAME ls -l`.
fn has_reached_program(command: &Command, operand_count: usize) -> bool {
    command.get_positionals().take(operand_count).any(Arg::is_last_set)
}

/// Returns the words before `--`.
pub(super) fn unescaped(words: &[String]) -> impl Iterator<Item = &str> {
    words.iter().map(String::as_str).take_while(|word| *word != "--")
}

/// Returns the option that a word names; for several letters, as in `-qy`, the last one.
fn option_of<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let word = word.split('=').next()?;
    if let Some(name) = word.strip_prefix("--") {
        return command.get_arguments().find(|option| option.get_long() == Some(name));
    }
    let mut last = None;
    for letter in word.strip_prefix('-')?.chars() {
        last = Some(command.get_arguments().find(|option| option.get_short() == Some(letter))?);
    }
    last
}

/// Returns the name in a word that looks like an option: `--file=a`, `-f`, Consul's `-recurse`, or one whose hyphens
/// an editor has turned into a dash. `-5`, `-Xmx2g` and `-----BEGIN` are ordinary text.
pub(super) fn option_name(word: &str) -> Option<&str> {
    let long = word.strip_prefix("--");
    let name = long.or_else(|| word.strip_prefix(['-', '–', '—']))?.split('=').next()?;
    let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    // Random tokens begin with one hyphen now and then.
    let is_token = long.is_none() && name.len() > 1 && name.bytes().any(|byte| byte.is_ascii_uppercase());
    (is_name && !is_token).then_some(name)
}
