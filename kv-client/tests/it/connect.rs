//! `Client::connect` with the runtime, names and files of this machine, against a simulated node on loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use kv_client::{Client, ConnectError, WriteError};
use rpc_core::driver::udp::UdpSocket;
use rpc_core::driver::{key_file, system};
use rpc_core::peer::Peer;
use rpc_core::security::{Security, SharedKey};

use crate::support::played::{self, Manner, Table};

/// Longer than any step of these tests.
const DEADLINE: Duration = Duration::from_secs(10);

fn start(table: &Table, security: Security) -> Peer {
    let runtime = system::runtime(tokio::runtime::Handle::current());
    let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
    Peer::builder(runtime).security(security).services(played::services(table, 1)).start(socket).unwrap()
}

#[tokio::test]
async fn addresses_and_names_connect_and_a_dropped_client_disconnects() {
    let node = start(&Table::new(1), Security::insecure());
    let port = node.local_addr().port();
    for endpoint in [format!("127.0.0.1:{port}"), format!("localhost:{port}")] {
        let client = Client::connect([&endpoint]).await.unwrap();
        let written = client.put("k", "v").await.committed().unwrap();
        assert_eq!(client.get("k").await.unwrap().value.unwrap().mod_revision, written.revision);
        assert_eq!(node.peers().len(), 1);
        drop(client);
        let runtime = system::runtime(tokio::runtime::Handle::current());
        let gone = async {
            while !node.peers().is_empty() {
                runtime.sleep(Duration::from_millis(1)).await;
            }
        };
        runtime.timeout(DEADLINE, gone).await.expect("the dropped client closes its connection");
    }
}

#[tokio::test]
async fn a_key_file_is_one_more_line() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("cluster.key");
    let key = SharedKey::new([7; 32]);
    key_file::write(&path, &key).unwrap();
    let node = start(&Table::new(2), Security::shared_key(key));
    let endpoint = node.local_addr().to_string();
    let client = Client::connect([&endpoint]).key_file(&path).await.unwrap();
    client.put("k", "v").await.committed().unwrap();

    let without_key = Client::connect([&endpoint]).timeout(Duration::from_millis(200)).await;
    assert!(matches!(without_key, Err(ConnectError::Unreachable(_))), "{without_key:?}");
}

#[tokio::test]
async fn an_error_names_what_is_wrong() {
    let none: [&str; 0] = [];
    assert_eq!(Client::connect(none).await.unwrap_err().to_string(), "no endpoints given");
    let bad = Client::connect(["127.0.0.1"]).await.unwrap_err().to_string();
    assert!(bad.starts_with("bad address: no port"), "{bad}");
    let missing = Client::connect(["127.0.0.1:1"]).key_file("/none/such.key").await.unwrap_err().to_string();
    assert!(missing.contains("/none/such.key"), "{missing}");
    // The socket stays bound and silent, so that no other program answers.
    let silent = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let silence = Client::connect([&address]).timeout(Duration::from_millis(200)).await.unwrap_err();
    assert!(silence.to_string().contains(&address), "{silence}");
}

#[tokio::test]
async fn an_error_of_a_write_keeps_not_committed_and_unknown_apart() {
    async fn write(
        client: &Client,
        key: &'static str,
    ) -> Result<u64, Box<dyn std::error::Error + Send + Sync>> {
        Ok(client.put(key, "v").await.committed()?.revision)
    }
    let table = Table::new(3);
    let node = start(&table, Security::insecure());
    let client = Client::connect([node.local_addr().to_string()]).await.unwrap();
    write(&client, "k").await.unwrap();

    let refused = write(&client, "").await.unwrap_err();
    assert!(matches!(refused.downcast_ref(), Some(WriteError::NotCommitted(_))), "{refused:?}");
    assert!(refused.to_string().starts_with("not committed: "), "{refused}");

    table.set(1, Manner::SwallowWrites);
    let unknown = write(&client.with_timeout(Duration::from_millis(200)), "k").await.unwrap_err();
    let Some(WriteError::Unknown(token)) = unknown.downcast_ref() else { panic!("{unknown:?}") };
    assert!(unknown.to_string().contains(&token.to_string()), "{unknown}");
    table.heal();
    client.resolve(token).await.unwrap();
}

#[tokio::test]
async fn keys_may_be_borrowed_owned_or_generic() {
    async fn generic(client: &Client, key: impl Into<bytes::Bytes>) -> bool {
        client.get(key).await.unwrap().value.is_some()
    }
    let node = start(&Table::new(4), Security::insecure());
    let client = Client::connect([node.local_addr().to_string()]).await.unwrap();
    let key = String::from("k");
    client.put(&key, &key).await.committed().unwrap();
    for reply in [
        client.get(&key).await,
        client.get(&key.as_str()).await,
        client.get(&key.as_bytes()).await,
        client.get(&Vec::from("k")).await,
        client.get(&bytes::Bytes::from("k")).await,
        client.get(b"k").await,
    ] {
        assert_eq!(reply.unwrap().value.unwrap().value, "k");
    }
    assert!(generic(&client, key).await);
}
