//! `/v3/watch`.

use bytes::Bytes;
use serde_json::json;

use crate::support::wire::http_client::Lines;
use crate::support::wire::watches::next;
use crate::support::wire::{Port, on_port};

/// The revisions are larger than an answer over UDP (4 MiB).
#[test]
fn previous_values_are_complete_however_large_their_revision_is() {
    on_port(async |port: Port| {
        let large = "v".repeat(1 << 20);
        let mut start = 11;
        for count in [6, 9] {
            for number in 0..count {
                port.put(&format!("k{number}"), &large).await;
            }
            port.put("k", "").await;
            let deleted = port.etcd("/v3/kv/deleterange", r#"{"key":"aw==","range_end":"bA=="}"#).await.1;
            assert_eq!(deleted["deleted"], json!((count + 1).to_string()));
            start += count + 1;
            let create = format!(
                r#"{{"create_request":{{"key":"aw==","range_end":"bA==",
                    "prev_kv":true,"start_revision":"{}"}}}}"#,
                start - 1
            );
            let response =
                port.client().await.begin("POST", "/v3/watch", &[], Bytes::from(create).into()).await;
            let mut lines = Lines::new(response.into_body());
            assert_eq!(next(&mut lines).await, json!({"created": true}));
            let mut sizes = Vec::new();
            for _ in 0..2 {
                let events = next(&mut lines).await["events"].take();
                let values =
                    events.as_array().unwrap().iter().map(|event| event["prev_kv"]["value"].as_str());
                sizes.extend(values.map(|value| value.map_or(0, str::len)));
            }
            assert_eq!(sizes.len(), count + 2, "the put before, and the whole revision");
            assert_eq!(sizes.iter().filter(|size| **size > large.len()).count(), count, "{sizes:?}");
            start += 1;
        }
    });
}
