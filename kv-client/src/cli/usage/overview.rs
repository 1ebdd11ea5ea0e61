//! First page of the help: examples, and the commands in groups.

use clap::Command;

/// Headings, each with its commands. A test checks that every command is listed.
const GROUPS: &[(&str, &[&str])] = &[
    ("Keys", &["get", "put", "cas", "incr", "delete", "list", "watch", "txn", "resolve"]),
    ("Keys that expire", &["ttl", "expire", "persist"]),
    ("Many keys, and their past", &["cp", "mv", "import", "export", "batch", "history", "audit", "revert"]),
    ("Coordination", &["lock", "elect", "lease", "flow"]),
    ("Monitoring", &["status", "health", "wait", "du", "top", "slow", "trace", "bench"]),
    ("Cluster", &["member", "leader", "snapshot", "follow", "admin", "fault"]),
    ("Access", &["user", "role", "auth", "key"]),
    ("This program", &["help", "man", "completions", "version"]),
];

const EXAMPLES: &str = "  kv-client get greeting
  kv-client put greeting hello
  kv-client cas greeting hello goodbye    # only if the value is still hello";

/// Returns the program with the overview as its help. clap has no groups of commands.
pub(crate) fn with_overview(mut program: Command) -> Command {
    program.build();
    let style = *program.get_styles().get_header();

    // The list has no empty line: scripts such as .ci/package read the commands up to the first one.
    let mut commands = String::new();
    for (heading, names) in GROUPS {
        let members = names.iter().filter_map(|name| program.find_subcommand(name));
        let mut group = Command::new("group")
            .subcommands(members.enumerate().map(|(place, member)| member.clone().display_order(place)))
            .disable_help_subcommand(true)
            .max_term_width(100)
            .help_template("{subcommands}");
        commands += &format!("{style}{heading}{style:#}\n{}", group.render_help().ansi());
    }

    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n\
         {style}Examples:{style:#}\n{EXAMPLES}\n\n\
         {style}Commands:{style:#}\n{commands}\n\
         {style}Global options:{style:#}\n{{options}}{{after-help}}"
    ))
}
