//! Generates the reference of the commands, the settings and etcd's flags in the manual. `UPDATE_EXPECT=1 cargo test`
//! rewrites the pages.

use std::fmt::Write as _;

use clap::{Arg, CommandFactory as _};
use clap_markdown::{MarkdownOptions, help_markdown_command_custom};
use expect_test::{ExpectFile, expect_file};

use crate::Cli;
use crate::as_etcd::table;
use crate::config::typed::NAMES;

/// Line of a page below which everything is generated.
const MARK: &str = "<!-- The rest of this page is generated: see CONTRIBUTING.md. -->\n\n";

fn assert_generated(page: &ExpectFile, generated: &str) {
    let text = page.data();
    let (written, _) = text.split_once(MARK).expect("the page has the mark");
    page.assert_eq(&[written, MARK, generated].concat());
}

#[test]
fn the_manual_has_the_commands_of_kv_server() {
    // The settings have a page of their own.
    let hide_setting = |arg: Arg| {
        let is_setting = NAMES.contains(&arg.get_id().as_str());
        if is_setting { arg.hide(true) } else { arg }
    };
    let program = Cli::command().mut_subcommands(|command| match command.get_name() {
        "run" => command.mut_args(hide_setting),
        _ => command,
    });
    let options = MarkdownOptions::new().show_table_of_contents(false).show_footer(false);
    let page = help_markdown_command_custom(&program, &options);

    let commands = &page[page.find("## `kv-server`").unwrap()..];
    assert_generated(&expect_file!["../../../../docs/reference/kv-server-commands.md"], commands);
}

#[test]
fn the_manual_has_the_settings() {
    let program = Cli::command();
    let run = program.find_subcommand("run").unwrap();
    let settings: Vec<&Arg> =
        run.get_arguments().filter(|arg| NAMES.contains(&arg.get_id().as_str())).collect();
    assert_eq!(settings.len(), NAMES.len());

    let mut table = "| setting | default | meaning |\n| --- | --- | --- |\n".to_owned();
    for setting in settings {
        writeln!(table, "{}", row_of(setting)).unwrap();
    }
    assert_generated(&expect_file!["../../../../docs/reference/settings.md"], &table);
}

/// Returns the row of a setting. The first paragraph of its help may end with `[default: ..]` or `[required]`.
fn row_of(setting: &Arg) -> String {
    let help =
        setting.get_long_help().or_else(|| setting.get_help()).expect("it has a doc comment").to_string();
    let (summary, details) = help.split_once("\n\n").unwrap_or((&help, ""));
    let is_switch = setting.get_value_names().is_some_and(|names| names[0] == "BOOL");
    let (summary, default) = match summary.strip_suffix(']').and_then(|text| text.rsplit_once(" [")) {
        Some((summary, note)) => (summary, note.trim_start_matches("default: ")),
        None if is_switch => (summary, "false"),
        None => (summary, "none"),
    };
    let meaning = format!("{summary}. {details}");
    format!("| `{}` | {default} | {} |", setting.get_id(), meaning.trim_end())
}

#[test]
fn the_manual_has_the_flags_of_etcd() {
    assert_generated(&expect_file!["../../../../docs/reference/etcd-flags.md"], &table::markdown());
}
