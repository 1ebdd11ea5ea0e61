//! Client of a request: from its token or its certificate to its login.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::http::request::Parts;
use kv_client::api::{AuthError, Caller, KvError, Login};

use super::{Form, Router};
use crate::gateway::Site;
use crate::guard::{Denial, Proof, given_token};
use crate::store::Store;
use crate::users::Users;

/// Client that is let in.
pub(super) struct Identified {
    pub(super) login: Login,
    /// Token of its user, if it has sent one.
    pub(super) token: Option<Arc<str>>,
}

/// Reason why a client is not let in.
pub(super) enum Unidentified {
    Denied(Denial),
    /// The node cannot tell now who the client is, or whether it needs a user.
    Unavailable(KvError),
}

impl From<Caller> for Identified {
    fn from(caller: Caller) -> Self {
        Self { login: caller.into(), token: None }
    }
}

impl From<Denial> for Unidentified {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

impl From<KvError> for Unidentified {
    fn from(error: KvError) -> Self {
        match error.auth_error() {
            Some(AuthError::UserEmpty) => Self::Denied(Denial::User),
            Some(_) => Self::Denied(Denial::Token),
            None => Self::Unavailable(error),
        }
    }
}

impl<S: Store> Router<S> {
    /// Returns the client of a request, or the reason why it is refused.
    pub(super) async fn caller(
        &self,
        parts: &Parts,
        form: Form<'_>,
        path: &str,
    ) -> Result<Identified, Unidentified> {
        let Site { guard, users, .. } = &self.gateway.site;
        let proof = match guard.check(parts, form.is_open(path, guard.has_token())) {
            Ok(Proof::Token) => return Ok(Caller::Root.into()),
            Err(denial @ (Denial::Host(_) | Denial::Origin(_))) => return Err(denial.into()),
            proof => proof,
        };
        let Some(users) = users.as_deref().filter(|_| form.needs_user(path)) else {
            proof?;
            return Ok(Caller::Anyone.into());
        };
        // As in etcd, a token counts more than a certificate.
        let token = given_token(parts);
        if !token.is_empty() {
            self.node_started().await?;
            let login = users.identify(token.to_owned()).await?;
            if login.caller != Caller::Anyone {
                return Ok(Identified { login, token: Some(token.into()) });
            }
        }
        let proof = proof?;
        self.node_started().await?;
        let login = match proof {
            Proof::Certificate(Some(name)) if !name.is_empty() => login_of_certificate(users, &name).await?,
            // If the node does not know yet that authentication is on, the store refuses the request.
            _ if !users.are_required() => Caller::Anyone.into(),
            _ => users.identify(String::new()).await?,
        };
        Ok(Identified { login, token: None })
    }

    /// Waits until the node has opened its data. Before, it knows nothing about users.
    async fn node_started(&self) -> Result<(), KvError> {
        let mut waited = Duration::ZERO;
        while self.gateway.site.starting.load(Ordering::Relaxed) {
            if waited >= START_WAIT {
                return Err(KvError::NoQuorum);
            }
            // Boxed because it is large, and few requests need it.
            Box::pin(self.gateway.runtime.sleep(START_PAUSE)).await;
            waited += START_PAUSE;
        }
        Ok(())
    }
}

/// Returns the login for the name in a certificate. The name is kept even while no user is needed: this node may not know
/// yet that one is.
async fn login_of_certificate(users: &dyn Users, name: &str) -> Result<Login, KvError> {
    let login = Login::from(Caller::User(name.to_owned()));
    if users.check_login(&login).is_err() {
        // The user may have been added just now. If it was not, the store refuses the request.
        users.catch_up().await?;
    }
    Ok(login)
}

/// Maximum time for which a request waits for a node that is starting.
const START_WAIT: Duration = Duration::from_secs(5);
/// Time between two looks at whether it has started.
const START_PAUSE: Duration = Duration::from_millis(20);
