//! Locks and elections.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::json;

use crate::support::wire::http_client::Lines;
use crate::support::wire::{Port, SECOND, on_port};

/// Returns the leases of the clients that hold the lock or wait for it, in their order.
async fn queue(port: &Port) -> Vec<u64> {
    let mut items = port.items("job/").await;
    items.sort_by_key(|item| item.created);
    items.iter().filter_map(|item| item.lease).collect()
}

/// Waits until the queue has this length.
async fn has_queue(port: &Port, length: usize) {
    let is_reached = async || (queue(port).await.len() == length).then_some(());
    port.cluster.eventually("the length of the queue", is_reached).await;
}

/// Returns the key of the client with this lease, in base 64.
fn key_of(lease: u64) -> String {
    STANDARD.encode(format!("job/{lease:x}"))
}

#[test]
fn the_next_client_gets_the_lock_when_it_is_given_back() {
    on_port(async |port: Port| {
        port.put("job/config", "a key that belongs to no client").await;
        let lock = r#"{"name":"am9i"}"#;
        let (status, first) = port.etcd("/v3/lock/lock", lock).await;
        assert_eq!((status, &first["key"]), (200, &json!(key_of(queue(&port).await[0]))));
        let mut second = std::pin::pin!(port.etcd("/v3/lock/lock", lock));
        tokio::select! {
            biased;
            answer = &mut second => panic!("{answer:?}"),
            () = has_queue(&port, 2) => {}
        }
        let next = key_of(queue(&port).await[1]);
        let (status, _) = port.etcd("/v3/lock/unlock", &json!({"key": first["key"]}).to_string()).await;
        assert_eq!((status, second.await.1["key"].as_str()), (200, Some(next.as_str())));
    });
}

#[test]
fn a_client_that_disconnects_leaves_the_queue() {
    on_port(async |port: Port| {
        port.etcd("/v3/lock/lock", r#"{"name":"am9i"}"#).await;
        {
            let mut client = port.client().await;
            let body = Bytes::from(r#"{"name":"am9i"}"#).into();
            let waiting = client.begin("POST", "/v3/lock/lock", &[], body);
            tokio::select! {
                biased;
                answer = waiting => panic!("{answer:?}"),
                () = has_queue(&port, 2) => {}
            }
        }
        has_queue(&port, 1).await;
    });
}

#[test]
fn a_lock_is_not_given_to_a_lease_that_has_ended() {
    on_port(async |port: Port| {
        let (_, lease) = port.etcd("/v3/lease/grant", r#"{"TTL":60}"#).await;
        let (_, held) = port.etcd("/v3/lock/lock", r#"{"name":"am9i"}"#).await;
        let lock = format!(r#"{{"name":"am9i","lease":{}}}"#, lease["ID"]);
        let mut waiting = std::pin::pin!(port.etcd("/v3/lock/lock", &lock));
        tokio::select! {
            biased;
            answer = &mut waiting => panic!("{answer:?}"),
            () = has_queue(&port, 2) => {}
        }
        port.etcd("/v3/lease/revoke", &format!(r#"{{"ID":{}}}"#, lease["ID"])).await;
        port.etcd("/v3/lock/unlock", &format!(r#"{{"key":{}}}"#, held["key"])).await;
        assert_eq!(waiting.await.0, 404);
    });
}

#[test]
fn an_election_has_one_leader_with_a_value() {
    on_port(async |port: Port| {
        let (status, error) = port.etcd("/v3/election/leader", r#"{"name":"am9i"}"#).await;
        assert_eq!((status, &error["error"]), (500, &json!("election: no leader")));
        let observe = Bytes::from(r#"{"name":"am9i"}"#).into();
        let response = port.client().await.begin("POST", "/v3/election/observe", &[], observe).await;
        let mut leaders = Lines::new(response.into_body());

        let (_, elected) = port.etcd("/v3/election/campaign", r#"{"name":"am9i","value":"YQ=="}"#).await;
        let lease = queue(&port).await[0];
        let leader = &elected["leader"];
        assert_eq!(
            *leader,
            json!({"name": "am9i", "key": key_of(lease), "rev": "11", "lease": lease.to_string()})
        );
        assert_eq!(leaders.next().await.unwrap()["result"]["kv"]["value"], "YQ==");
        let (status, _) =
            port.etcd("/v3/election/proclaim", &format!(r#"{{"leader":{leader},"value":"Yg=="}}"#)).await;
        assert_eq!(status, 200);
        assert_eq!(leaders.next().await.unwrap()["result"]["kv"]["value"], "Yg==");
        let (_, found) = port.etcd("/v3/election/leader", r#"{"name":"am9i"}"#).await;
        assert_eq!(found["kv"]["value"], "Yg==");

        assert_eq!(port.etcd("/v3/election/resign", &format!(r#"{{"leader":{leader}}}"#)).await.0, 200);
        let (_, error) = port.etcd("/v3/election/proclaim", &format!(r#"{{"leader":{leader}}}"#)).await;
        assert_eq!(error["error"], "election: not leader");
        assert_eq!(port.etcd("/v3/election/proclaim", r#"{"leader":{"key":"YQ=="}}"#).await.0, 500);
    });
}

#[test]
fn the_same_lease_has_one_place() {
    on_port(async |port: Port| {
        port.etcd("/v3/lease/grant", r#"{"TTL":60,"ID":101}"#).await;
        let lock = r#"{"name":"am9i","lease":"101"}"#;
        let (first, second) =
            (port.etcd("/v3/lock/lock", lock).await, port.etcd("/v3/lock/lock", lock).await);
        assert_eq!((first.0, &first.1["key"]), (200, &second.1["key"]));
        // The removal of a key would follow the answer.
        port.runtime.sleep(SECOND).await;
        assert_eq!(queue(&port).await, [101], "the second request must not remove the key of the first");
    });
}
