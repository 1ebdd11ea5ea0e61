//! The server as a process with the name and the flags of `etcd`, and its messages to systemd.

use std::fs;

use crate::support::as_etcd::{PAIR, READY, etcd};
use crate::support::http::request;
use crate::support::process::{Client, free_ports, lines};

#[tokio::test]
async fn with_data_the_initial_cluster_no_longer_counts() {
    let (client, port, folder) = (Client::start(), free_ports(4), tempfile::tempdir().unwrap());
    let entry = |name, port: u16| format!("{name}=http://127.0.0.1:{}", port + 1);
    let both = format!("--initial-cluster={},{}", entry("b", port + 2), entry("a", port));
    let mut first = etcd("a", port, folder.path()).arg(&both).spawn().unwrap();
    let mut second = etcd("b", port + 2, folder.path()).arg(&both).spawn().unwrap();
    client.line_with(&mut lines(second.stderr.take()), READY).await;
    assert_eq!(request(&client, port + 2, "POST", "/v3/kv/put", PAIR).await.0, 200);
    client.stop("TERM", &mut second).await;

    // Alone, `b` would be the first member, and might make a key that `a` does not have.
    let mut with_tls = etcd("b", port + 2, folder.path());
    with_tls.env("ETCD_LISTEN_PEER_URLS", format!("https://127.0.0.1:{}", port + 3));
    client.refused(with_tls, 2, &["ETCD_LISTEN_PEER_URLS", "--peer-cert-file", "kv-server keygen"]).await;
    let mut second = etcd("b", port + 2, folder.path()).spawn().unwrap();
    client.line_with(&mut lines(second.stderr.take()), READY).await;
    let (_, found) = request(&client, port + 2, "POST", "/v3/kv/range", r#"{"key":"YQ=="}"#).await;
    assert!(found.contains("Yg=="), "{found}");
    client.stop("TERM", &mut second).await;

    fs::remove_dir_all(folder.path().join("b")).unwrap();
    let mut lost = etcd("b", port + 2, folder.path());
    lost.arg(&both);
    let (code, said) = client.failure(lost).await;
    assert!(code == 1 && said.contains("etcdctl member add b --peer-urls"), "{code}: {said}");
    client.stop("TERM", &mut first).await;
}
