//! Generates the reference of the commands in the manual. `UPDATE_EXPECT=1 cargo test` rewrites the page.

use clap::CommandFactory as _;
use clap_markdown::{MarkdownOptions, help_markdown_command_custom};
use expect_test::expect_file;

use crate::cli::Arguments;

#[test]
fn the_manual_has_the_commands_of_kv_client() {
    let title = "Commands of kv-client".to_owned();
    let options = MarkdownOptions::new().title(title).show_table_of_contents(false).show_footer(false);
    let page = help_markdown_command_custom(&Arguments::command().after_help(None), &options);

    // The library adds the name of the program to a usage that has it already.
    let page = page.replace("kv-client kv-client ", "kv-client ");
    let (title, commands) = page.split_once("This document contains").unwrap();
    let (_, commands) = commands.split_once('\n').unwrap();
    let introduction = "This page is generated from `kv-client --help`. [kv-client](kv-client.md) describes \
                        arguments, output and exit codes.\n";
    expect_file!["../../../../docs/reference/kv-client-commands.md"]
        .assert_eq(&[title, introduction, commands].concat());
}
