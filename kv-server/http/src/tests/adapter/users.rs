//! The adapter's hook for users.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use kv_client::Token;
use kv_client::api::{AuthError, Caller, KvError, ReadReply, ReadRequest};
use rpc_core::runtime::BoxFuture;

use super::open_with;
use crate::memory::limits::Limits;
use crate::tests::clients::{AUTHORITY, COMMON_NAME, KEY, SIGNED, UNKNOWN, connect, connector};
use crate::tests::http_client::Client;
use crate::{ClientAuthorities, Tls, Users};

/// Users of a store that requires them, but knows no tokens. It keeps those who have read.
#[derive(Default)]
struct Readers(Mutex<Vec<Caller>>);

impl Users for Readers {
    fn are_required(&self) -> bool {
        true
    }

    fn of_token(&self, _: String) -> BoxFuture<Result<String, KvError>> {
        Box::pin(ready(Err(AuthError::InvalidToken.into())))
    }

    fn check_operator(&self, _: Caller) -> BoxFuture<Result<(), KvError>> {
        Box::pin(ready(Ok(())))
    }

    fn read(&self, caller: Caller, _: ReadRequest) -> Option<BoxFuture<Result<ReadReply, KvError>>> {
        self.0.lock().unwrap().push(caller);
        None
    }

    fn write_token(&self, _: &Caller, token: &Token) -> String {
        token.to_string()
    }

    fn own_write(&self, _: &Caller, _: &str) -> Result<Token, KvError> {
        Err(AuthError::PermissionDenied.into())
    }

    fn are_audited(&self) -> bool {
        false
    }

    fn audit_refused(&self, _: (&Caller, SocketAddr), _: String, _: String) -> BoxFuture<()> {
        Box::pin(ready(()))
    }
}

#[tokio::test]
async fn the_hook_checks_tokens_and_gets_the_user_of_a_certificate() {
    let readers = Arc::new(Readers::default());
    let (port, _) = open_with(Limits::default(), |config| {
        config.tls = Some(Tls { certificate: UNKNOWN.into(), key: KEY.into() });
        config.client_authorities = Some(Arc::new(ClientAuthorities::new(AUTHORITY.as_bytes()).unwrap()));
        config.users = Some(Arc::clone(&readers) as _);
    });
    let stream = connect(&port, &connector(Some(SIGNED))).await;
    let mut client = Client::over(&port.runtime, stream, port.address()).await;
    assert_eq!(client.send("GET", "/kv/k", &[], "").await.status, 404);
    assert_eq!(client.send("GET", "/kv/k", &[("authorization", "other")], "").await.status, 401);
    assert_eq!(*readers.0.lock().unwrap(), [Caller::User(COMMON_NAME.to_owned())]);
}
