//! Command lines as people guess them.

use clap::CommandFactory as _;

use super::guesses::{COMMANDS, OPTIONS, SUBCOMMANDS};
use super::mistakes::{Lookalike, advise};
use super::overview::with_overview;
use super::words::Line;
use crate::cli::Arguments;

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Returns the error or the warning for a line. It is empty if there is none.
fn message(line: &str) -> String {
    let mut program = Arguments::command();
    match program.try_get_matches_from_mut(words(&format!("kv-client {line}"))) {
        Ok(matches) => {
            Lookalike::find(&program, &matches, &words(line)).map(|it| it.warning()).unwrap_or_default()
        }
        Err(error) => advise(error, Arguments::command(), &words(line)).to_string(),
    }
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
fn a_guess_leads_to_the_form_that_was_meant() {
    for (line, expected) in [
        ("rm key", "kv-client delete KEY"),
        ("--timeout 1s backup", "kv-client snapshot save FILE"),
        ("snapshot restore file", "kv-server restore FILE"),
        ("lease keep-alive 1", "lease renew ID --keep"),
        ("dev", "`kv-server dev`"),
        ("GET key", "lower case: `get`"),
        ("KEYS *", "kv-client list PREFIX"),
        ("stauts", "`status`"),
        ("get --prefix app/", "list PREFIX --values"),
        ("get app/ --prefix", "list PREFIX --values"),
        ("get -recurse app/", "list PREFIX --values"),
        ("del app/ --prefix", "delete --prefix PREFIX"),
        ("--json status", "--output json"),
        ("member list -w json", "--output json"),
        ("set key value EX 10", "--ttl 30s"),
        ("put key --file app.json", "put KEY @FILE"),
        ("put key value -ttl=5s", "`--ttl`, with two hyphens"),
        ("del app/ --prefix --prev-kv", "delete --prefix PREFIX"),
        ("watch app/ sh -c reload", "`--` before the command"),
        ("lock name make", "`--` before the command"),
    ] {
        let message = message(line);
        assert!(message.starts_with("error") && message.contains(expected), "{line}: {message}");
    }
}

#[test]
fn text_that_looks_like_an_option_is_noticed_in_every_place() {
    for (line, expected) in [
        ("put key --file=app.json", "put KEY @FILE"),
        ("put key -x", "put KEY -"),
        ("put key —stdin", "put KEY -"),
        ("put key --base64", "`put` has no such option"),
        ("put --tll=5s key", "`--ttl`"),
        ("cas key -1 --stdin", "`-` reads stdin"),
        ("cas key --absnt 1", "`--absent`"),
        ("list --value", "`--values`"),
        ("watch --json", "--output json"),
        ("elect name --listen", "`elect` has no such option"),
        ("flow start kind id --file=a", "`@FILE` reads a file"),
        ("role grant-permission app read a --prefx", "`--prefix`"),
        ("import file --prefix --dry-run", "`--prefix` needs a value"),
    ] {
        let message = message(line);
        assert!(message.starts_with("warning") && message.contains(expected), "{line}: {message}");
    }
}

#[test]
fn ordinary_and_escaped_text_passes_in_silence() {
    for line in [
        "put key -5",
        "put key -",
        "put key -Xmx2g",
        "put key -----BEGIN",
        "put key -- --stdin",
        "put --trace -- key --trace",
        "list --from=--value",
        "lock name --no-wait -- command --no-wait --tll",
    ] {
        assert_eq!(message(line), "", "{line}");
    }
}

#[test]
fn nothing_destructive_or_remote_is_suggested_for_its_spelling() {
    for line in [
        "delet",
        "deleted",
        "rever",
        "member remov",
        "lease revok",
        "delete key --form",
        "export a --forc",
        "banish",
    ] {
        let message = message(line);
        assert!(message.starts_with("error") && !message.contains("tip"), "{line}: {message}");
    }
}

#[test]
fn tips_name_commands_and_options_that_exist() {
    let mut program = Arguments::command();
    program.build();
    let parts = [COMMANDS, SUBCOMMANDS, OPTIONS].into_iter().flatten().flat_map(|guess| guess.tip.split('`'));
    for shown in parts.filter_map(|part| part.strip_prefix("kv-client ")) {
        let words = words(shown);
        let line = Line::read(&program, &words);
        assert_eq!(line.unknown_option, None, "{shown}");
        assert!(line.operands.len() <= line.command.get_positionals().count(), "{shown}");
    }
}
