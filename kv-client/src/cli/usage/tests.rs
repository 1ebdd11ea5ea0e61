//! The overview, and words that begin with a hyphen.

use clap::CommandFactory as _;
use clap::error::ErrorKind;

use super::overview::with_overview;
use crate::cli::Arguments;

fn error_of(line: &str) -> Option<ErrorKind> {
    let words = ["kv-client"].into_iter().chain(line.split(' '));
    Arguments::command().try_get_matches_from(words).err().map(|error| error.kind())
}

#[test]
fn the_overview_lists_every_command_once() {
    let mut program = with_overview(Arguments::command());
    let help = program.render_help().to_string();
    let lines = help.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let listed: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    assert_eq!(listed[..3], ["get", "put", "cas"]);
    for command in program.get_subcommands() {
        let count = listed.iter().filter(|name| **name == command.get_name()).count();
        assert_eq!(count, 1, "list `{command}` once in GROUPS of usage/overview.rs");
    }
}

#[test]
fn an_unknown_option_is_refused_in_the_place_of_any_key_or_value() {
    for line in [
        "put key --file=app.json",
        "put key -x",
        "put --tll=5s key",
        "cas key -1 --stdin",
        "delete --recursive",
        "list --keys-only",
        "export --everything",
        "mv a/ --overwrite-all",
        "elect name --listen",
        "flow start kind id --file=a",
        "role grant-permission app read a --prefx",
    ] {
        assert_eq!(error_of(line), Some(ErrorKind::UnknownArgument), "{line}");
    }
}

#[test]
fn an_option_is_not_the_value_of_another_one() {
    for line in ["delete --prefix --quiet", "import file --prefix --dry-run"] {
        assert_eq!(error_of(line), Some(ErrorKind::InvalidValue), "{line}");
    }
}

#[test]
fn negative_numbers_and_escaped_words_are_values() {
    for line in [
        "put -1 -2.5",
        "put key -",
        "put key ",
        "put key -- --stdin",
        "put --trace -- key --trace",
        "incr key -5 --min -9",
        "list --from=--value",
        "flow start kind id -1",
        "lock name --no-wait -- command --no-wait --tll",
    ] {
        assert_eq!(error_of(line), None, "{line}");
    }
}
