//! Helpers of the tests in `waiting`.

use kv_client::api::{At, KeyRange, Wanted};
use kv_client::{Changes, Client};

pub(crate) async fn present(client: &Client) -> At {
    client.read_all(KeyRange::of_key("a/"), Wanted::Keys).await.unwrap().1
}

pub(crate) fn watches(client: &Client, count: usize, after: At) -> Vec<Changes> {
    (0..count).map(|n| client.follow(KeyRange::of_key(format!("a/{n}")), after, false)).collect()
}
