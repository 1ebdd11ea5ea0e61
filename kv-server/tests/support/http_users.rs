//! Helpers of the tests in `http_users`.

use kv_client::api::{AuthChange, AuthChanged};

use crate::support::process::Client;

pub(crate) async fn change(client: &Client, port: u16, change: AuthChange) {
    let changed = client.library(&[port]).change_auth(change.clone()).await;
    assert!(matches!(changed, Ok(AuthChanged::Done { .. })), "{change:?}: {changed:?}");
}
