//! Client of a request: from its token or its certificate to its login.

use std::sync::Arc;

use hyper::http::request::Parts;
use kv_client::api::{AuthError, Caller, Login};
use kv_port::{Credential, Error};

use super::{Form, Router};
use crate::config::Access;
use crate::guard::{Denial, Proof, given_token};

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
    Unavailable(Error),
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

impl From<Error> for Unidentified {
    fn from(error: Error) -> Self {
        match error.auth() {
            Some(AuthError::UserEmpty) => Self::Denied(Denial::User),
            Some(_) => Self::Denied(Denial::Token),
            None => Self::Unavailable(error),
        }
    }
}

impl Router {
    /// Returns the client of a request, or the reason why it is refused.
    pub(super) async fn caller(
        &self,
        parts: &Parts,
        form: Form<'_>,
        path: &str,
        access: Access,
    ) -> Result<Identified, Unidentified> {
        let guard = match access {
            Access::Plain => &self.gateway.site.plain_guard,
            Access::Tls => &self.gateway.site.tls_guard,
            // Scrapers and probes use any name of the host, and the answers have no keys.
            Access::Monitoring => return Ok(Caller::Anyone.into()),
        };
        let proof = match guard.check(parts, form.is_open(path, guard.has_token())) {
            Ok(Proof::Token) => return Ok(Caller::Root.into()),
            Err(denial @ (Denial::Host(_) | Denial::Origin(_))) => return Err(denial.into()),
            proof => proof,
        };
        if !form.needs_user(path) {
            proof?;
            return Ok(Caller::Anyone.into());
        }
        let node = &self.gateway.node;
        // As in etcd, a token counts more than a certificate.
        let token = given_token(parts);
        if !token.is_empty() {
            let login = node.identify(Credential::Token(token)).await?;
            if login.caller != Caller::Anyone {
                return Ok(Identified { login, token: Some(token.into()) });
            }
        }
        let login = match proof? {
            Proof::Certificate(Some(name)) if !name.is_empty() => {
                node.identify(Credential::Certificate(&name))
            }
            // If the node does not know yet that authentication is on, it refuses the request later.
            _ => node.identify(Credential::Nothing),
        };
        Ok(Identified { login: login.await?, token: None })
    }
}
