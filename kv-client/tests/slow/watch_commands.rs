//! `watch` with a command for each change, over real UDP on loopback.

use std::time::Duration;

use kv_client::Client;

use crate::support::command::Real;
use crate::support::lock_commands::started;

#[tokio::test]
async fn a_steady_stream_does_not_postpone_the_command_for_ever() {
    let real = Real::start();
    let client = Client::connect([&real.endpoint]).await.unwrap();
    let stream = async {
        loop {
            client.put("k", "v").await.committed().unwrap();
        }
    };
    tokio::select! {
        biased;
        (_watch, line) = started(&real, &["watch", "k", "--debounce", "200ms", "--", "echo", "ran"]) => {
            assert_eq!(line, "ran");
        }
        _ = real.runtime.timeout(Duration::from_secs(30), stream) => panic!("the command never ran"),
    }
}
