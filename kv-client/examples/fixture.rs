//! Starts a store for one test. It needs `kv-server` in `PATH`, the crate `serde_json`, and tokio's features
//! `process` and `io-util`.
//!
//! ```text
//! cargo run -p kv-client --example fixture
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::process::Stdio;

use kv_client::Client;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (_server, client) = store("kv-server").await?;
    client.put("greeting", "hello").await.committed()?;
    println!("{:?}", client.get("greeting").await?.value);
    Ok(())
}

/// Starts an empty store. It ends when the [`Child`] is dropped, or with this process.
pub(crate) async fn store(program: &str) -> Result<(Child, Client), Box<dyn Error>> {
    let arguments = ["dev", "--fixture", "--nodes", "1"];
    let mut server =
        Command::new(program).args(arguments).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let line = BufReader::new(server.stdout.take().ok_or("no stdout")?).lines().next_line().await?;
    let ports: BTreeMap<String, Vec<String>> = serde_json::from_str(&line.ok_or("no store started")?)?;
    Ok((server, Client::connect(&ports["endpoints"]).await?))
}
