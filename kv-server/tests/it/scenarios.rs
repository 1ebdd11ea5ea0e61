//! Runs the scripts in `tests/scenarios` on real nodes in the simulator, and compares every message with the script.
//!
//! The README beside the scripts explains them.
//!
//! Modules:
//! - `messages`: turns calls and log entries into text
//! - `tap`: sees every datagram, and loses those that the script names
//! - `stage`: the nodes, the client and the commands

mod messages;
mod stage;
mod tap;

use std::path::Path;

use self::stage::Stage;

fn run(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/scenarios/{name}.txt"));
    let script = std::fs::read_to_string(&path).unwrap();
    let mut stage = Stage::start();
    let mut blocks = Vec::new();
    for block in script.split("\n\n") {
        let commands: Vec<&str> = block.lines().take_while(|line| *line != "---").collect();
        for command in commands.iter().filter(|line| !line.starts_with('#')) {
            stage.perform(command);
        }
        blocks.push(format!("{}\n---\n{}", commands.join("\n"), stage.take_output()));
    }
    expect_test::expect_file![path].assert_eq(&blocks.join("\n"));
}

macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            run(stringify!($name));
        })*
    };
}

scenarios![
    put,
    forwarded_put,
    lost_request,
    lost_response,
    retry_at_another_node,
    failed_cas,
    linearizable_read,
    failover,
    rollback,
    unknown_but_committed,
    catch_up_by_snapshot,
];
