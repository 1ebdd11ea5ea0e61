//! Clients of the HTTP server: who they are, and which writes are theirs.

use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::Either;
use kv_client_protocol::api::{AuthToken, Caller, Credentials, KvError, Login};
use kv_client_requests::Token;

use super::handle::{Call, LocalNode};
use super::repeat::Failure;
use crate::service::admit::origin::Origin;
use crate::types::{Credential, Error, RequestContext, Soon, now};

/// Returns the client that shows a credential. That takes a task only if the node must catch up to tell.
pub(super) fn identify(node: &LocalNode, credential: Credential<'_>) -> Soon<Login> {
    let token = match credential {
        Credential::Nothing => "",
        Credential::Token(token) => token,
        Credential::Certificate(name) => return identify_by_name(node, name),
    };
    if let Some(login) = node.service().and_then(|service| service.logins().known_login(token)) {
        return now(Ok(login));
    }
    let token = token.to_owned();
    Either::Right(node.ask(RequestContext::internal(), |call| async move {
        call.service().logins().identify(&token).await
    }))
}

/// Returns the login for the name in a certificate. The name is kept even while no user is needed: this node may not know
/// yet that one is.
fn identify_by_name(node: &LocalNode, name: &str) -> Soon<Login> {
    let login = Login::from(Caller::User(name.to_owned()));
    if node.service().is_some_and(|service| service.logins().check_login(&login).is_ok()) {
        return now(Ok(login));
    }
    Either::Right(node.ask(RequestContext::internal(), |call| async move {
        // The user may have been added just now. If it was not, its requests are refused.
        if call.service().logins().check_login(&login).is_err() {
            call.service().logins().catch_up().await?;
        }
        Ok(login)
    }))
}

/// Returns a token for a user whose password is right.
pub(super) async fn authenticate(call: Call, credentials: Credentials) -> Result<AuthToken, Error> {
    let runtime = call.service().runtime();
    let origin = Origin::Local { context: &call.context, deadline: runtime.now() + LOGIN_TIME_MAX };
    let failure = |error| match error {
        // A host that has too many logins open must not keep them open for longer.
        Error::Store(KvError::Busy { .. }) => Failure::Final(error),
        _ => Failure::Usual(error),
    };
    call.repeat(|| call.service().authenticate_for(origin, credentials.clone()).map_err(failure)).await
}

/// Returns the token in the name of a write, if the client may settle that write.
pub(super) async fn own_write(call: Call, name: String) -> Result<Token, Error> {
    let (service, login) = (call.service(), &call.context.login);
    let logins = service.logins();
    if login.caller != Caller::Root {
        // No later step checks this client, and the node may not know yet that it needs a user, or that it is none.
        logins.catch_up().await?;
    }
    let owned = logins.check_login(login).and_then(|()| logins.own_write(&login.caller, &name));
    if let Err(error @ Error::Auth { .. }) = &owned {
        let user = login.caller.name().map(str::to_owned);
        service
            .admission
            .audit_refused(call.origin().address(), user, "resolve".to_owned(), error.to_string())
            .await;
    }
    owned
}

/// Maximum time of a login. Users with different passwords that log in at once wait for each other's hashes.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);
