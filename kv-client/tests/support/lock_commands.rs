//! Helpers of the tests in `lock_commands`.

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

use crate::support::command::Real;

/// Starts a command and waits for its first line on stdout.
pub(crate) async fn started(real: &Real, arguments: &[&str]) -> (Child, String) {
    let mut child = real.begin(arguments);
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    stdout.read_line(&mut line).await.unwrap();
    child.stdout = Some(stdout.into_inner());
    (child, line.trim_end().to_owned())
}
