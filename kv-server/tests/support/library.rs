//! Helpers of the tests in `library`.

use kv_client::Client;

use crate::support::process::{DEADLINE, address};

/// Connects a client, within the time limit of the tests.
pub(crate) async fn connect(ports: &[u16]) -> Client {
    let endpoints = ports.iter().map(|port| address(*port).to_string());
    Client::connect(endpoints).timeout(DEADLINE).await.unwrap()
}
