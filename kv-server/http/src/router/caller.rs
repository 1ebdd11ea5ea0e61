//! Client of a request: from its token, its password or its certificate to its login.

use hyper::http::request::Parts;
use kv_client::api::Caller;
use kv_server_node::types::Credential;

use super::identity::{Identified, Unidentified};
use super::{Form, Router};
use crate::config::Access;
use crate::conn::link::Link;
use crate::request::guard::{Denial, Proof, given_credentials, given_token};
use crate::tls::clients::{ClientCertificate, log_missing_certificate};

impl Router {
    /// Returns the client of a request, or the reason why it is refused.
    pub(super) async fn caller(
        &self,
        parts: &Parts,
        form: Form,
        path: &str,
        link: &Link,
    ) -> Result<Identified, Unidentified> {
        let guard = match link.access {
            Access::Plain => &self.gateway.site.plain_guard,
            Access::Tls | Access::MonitoringTls => &self.gateway.site.tls_guard,
            // Scrapers and probes use any name of the host, and the answers have no keys.
            Access::Monitoring => return Ok(Caller::Anyone.into()),
        };
        let proof = match guard.check(parts, form.is_open(path, guard.has_token())) {
            Ok(Proof::Token) => return Ok(Caller::Root.into()),
            Err(denial @ (Denial::Host(_) | Denial::Origin(_))) => return Err(denial.into()),
            proof => proof,
        };
        // A certificate that was shown has been logged with its connection.
        let log = |denial: &Denial| {
            if matches!(denial, Denial::Certificate(_))
                && parts.extensions.get::<ClientCertificate>().is_none()
            {
                log_missing_certificate(self.gateway.runtime.wall_ms());
            }
        };
        let node = &self.gateway.node;
        let is_hidden =
            self.gateway.site.strict_auth && matches!(form, Form::Etcd(it) if it.describes_cluster());
        // A node without data has nothing to hide, and its status must say why it has none.
        if !(form.needs_user(path) || is_hidden && node.check_data().is_ok() && node.requires_users()) {
            proof.inspect_err(log)?;
            return Ok(Caller::Anyone.into());
        }
        // As in etcd, a token or a password counts more than a certificate.
        let token = given_token(parts);
        if !token.is_empty()
            && let Some(credentials) = given_credentials(parts)
        {
            // A password is checked only where a login is: without a token, the port first needs its certificate.
            guard.check(parts, guard.has_token()).inspect_err(log)?;
            // Boxed because each request would have its memory.
            if let Some(identified) = Box::pin(self.log_in(credentials, link)).await? {
                return Ok(identified);
            }
        } else if !token.is_empty() {
            let login = node.identify(Credential::Token(token)).await?;
            if login.caller != Caller::Anyone {
                return Ok(Identified { login, token: Some(token.into()) });
            }
        }
        let login = match proof.inspect_err(log)? {
            Proof::Certificate(Some(name)) if !name.is_empty() => {
                node.identify(Credential::Certificate(&name))
            }
            // If the node does not know yet that authentication is on, it refuses the request later.
            _ => node.identify(Credential::Nothing),
        };
        Ok(Identified { login: login.await?, token: None })
    }
}
