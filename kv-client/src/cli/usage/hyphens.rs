//! Words that begin with a hyphen. Before `--`, each is an option, unless it is `-` or a negative number.

use clap::Command;

/// Makes negative numbers values in a command and all its subcommands.
pub(crate) fn with_negative_numbers(command: Command) -> Command {
    let command = command.mut_args(|argument| {
        let takes_values = argument.get_action().takes_values();
        argument.allow_negative_numbers(takes_values)
    });
    command.mut_subcommands(with_negative_numbers)
}

/// Returns whether a word such as `-host` or `-hunter2` is on the line. clap stops at its `h`, and prints the help.
pub(crate) fn has_false_help(words: &[String]) -> bool {
    let options = words.iter().take_while(|word| *word != "--");
    let mut letters =
        options.filter(|word| !word.starts_with("--")).filter_map(|word| word.strip_prefix('-'));
    letters.any(|letters| letters != "h" && letters.contains('h'))
}
