//! Metrics of `kv-server run`, and their page.

use crate::support::http::request;
use crate::support::metrics::total;
use crate::support::process::{Client, address, free_ports, member};

#[tokio::test]
async fn the_traffic_with_members_and_their_silence_are_counted() {
    const SIZE: f64 = 1_000_000.0;
    let client = Client::start();
    let (first, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let start = |id| {
        let http = address(first + id - 1).to_string();
        member(first, id, folder.path()).args(["--http", &http]).spawn().unwrap()
    };
    let mut nodes = [1, 2, 3].map(start);
    let leading = client.leader(first).await as usize - 1;
    let following = (leading + 1) % 3;
    let [leader, follower] = [leading, following].map(|place| first + place as u16);
    let above = async |port, name, least: f64| {
        client.eventually(name, async || total(&client, port, name).await.filter(|it| *it > least)).await
    };

    // Letters without a pattern, so that compression cannot halve them.
    let mut state = 1_u64;
    let letter = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(b'!' + ((state >> 33) % 94) as u8)
    };
    let value: String = (0..SIZE as usize / 2).map(letter).collect();
    for key in ["a", "b", "c"] {
        client.put(leader, key, &value).await;
    }
    above(follower, "etcd_disk_backend_commit_duration_seconds_count", 0.0).await;
    above(leader, "etcd_network_peer_sent_bytes_total", SIZE).await;
    above(follower, "etcd_network_peer_received_bytes_total", SIZE / 2.0).await;
    for port in [leader, follower] {
        above(port, "etcd_network_peer_round_trip_time_seconds_count", 1.0).await;
    }
    let received = total(&client, leader, "etcd_network_peer_received_bytes_total").await.unwrap();
    let all = total(&client, leader, "kv_datagram_received_bytes_total").await.unwrap();
    assert!(all - received > SIZE / 2.0, "the client's bytes are not among the {received} of members");

    // The node that is left has no quorum, whichever role it has.
    let before = total(&client, leader, "etcd_network_peer_sent_failures_total").await.unwrap();
    for place in (0..3).filter(|place| *place != leading) {
        nodes[place].kill().await.unwrap();
    }
    above(leader, "etcd_network_peer_sent_failures_total", before).await;
    let is_leaderless =
        async || total(&client, leader, "etcd_server_has_leader").await.filter(|it| *it == 0.0);
    client.eventually("no leader", is_leaderless).await;
    assert_eq!(total(&client, leader, "etcd_server_is_leader").await, Some(0.0));

    let failed = total(&client, leader, "etcd_server_proposals_failed_total").await.unwrap();
    assert_ne!(request(&client, leader, "PUT", "/kv/a", "v").await.0, 200);
    let after = total(&client, leader, "etcd_server_proposals_failed_total").await.unwrap();
    assert_eq!(after - failed, 1.0, "a write counts once, however often the port repeats it");
}
