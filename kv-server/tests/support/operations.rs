//! Helpers of the tests in `operations`.

use std::path::Path;
use std::process::Stdio;

use kv_client::api::SnapshotPart;
use tokio::process::Command;

use crate::support::process::Client;

/// Runs a command that must succeed. Returns its standard output.
pub(crate) async fn printed(client: &Client, mut command: Command) -> String {
    let output = client
        .runtime
        .timeout(crate::support::process::DEADLINE, command.stdout(Stdio::piped()).output())
        .await;
    let output = output.unwrap().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Saves a snapshot to `file`, as a client does.
pub(crate) async fn save(client: &Client, port: u16, file: &Path) {
    let offer = client.admin_at(port).snapshot().await.unwrap();
    let mut whole = Vec::new();
    while (whole.len() as u64) < offer.size {
        let part = SnapshotPart { name: offer.name.clone(), offset: whole.len() as u64 };
        whole.extend_from_slice(&client.admin_at(port).snapshot_part(part).await.unwrap().bytes);
    }
    std::fs::write(file, whole).unwrap();
}
