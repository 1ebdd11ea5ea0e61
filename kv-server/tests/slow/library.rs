//! Tests of the READMEs of the libraries: the examples run against real nodes, the manifests in separate
//! workspaces.

use std::time::Duration;

use crate::support::library::connect;
use crate::support::process::{Client as Observer, free_ports, three};

#[path = "../../../kv-client/examples/count.rs"]
#[expect(dead_code, reason = "its `main` connects to fixed addresses")]
mod count;

#[tokio::test]
async fn the_example_counter_is_exact_while_the_leader_is_killed() {
    let observer = Observer::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let ports = [port, port + 1, port + 2];
    let mut nodes = three(port, folder.path());
    let client = connect(&ports).await;
    count::increment(&client, "visits").await.unwrap();

    let visitor = async || {
        for _ in 0..50 {
            count::increment(&client, "visits").await.unwrap();
        }
    };
    let killing = async {
        observer.runtime.sleep(Duration::from_millis(50)).await;
        let leader = observer.leader(port).await;
        nodes[usize::try_from(leader).unwrap() - 1].kill().await.unwrap();
    };
    tokio::join!(visitor(), visitor(), visitor(), killing);
    assert_eq!(client.get("visits").await.unwrap().value.unwrap().value, "151");
}
