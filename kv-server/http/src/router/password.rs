//! Requests that carry a name and a password, as `curl -u` sends them.
//!
//! Each of them is a login at the node, which pauses after wrong passwords and remembers a right one, so that it is
//! hashed about once a minute. The port keeps no cache of its own: one would answer guesses without these pauses.

use kv_client::api::{AuthError, Caller, Credentials, KvError};
use kv_server_node::types::{Credential, Error, RequestContext};

use super::Router;
use super::identity::{Identified, Unidentified};
use crate::conn::link::Link;
use crate::memory::budget::Share;
use crate::memory::limits::LONG_REQUEST_COST;
use crate::request::guard::Denial;

impl Router {
    /// Returns the user with this name and password, or `None` while the store requires no users. The header may then
    /// be meant for a proxy.
    pub(super) async fn log_in(
        &self,
        credentials: Credentials,
        link: &Link,
    ) -> Result<Option<Identified>, Unidentified> {
        if !self.may_require_users().await {
            return Ok(None);
        }
        // Guesses wait for their turn. Like other logins, they must not fill the memory of those who have logged in.
        let _waiting = link.take(Share::Guests, LONG_REQUEST_COST).map_err(|_| Unidentified::Busy)?;
        let node = &self.gateway.node;
        let stranger = RequestContext { address: Some(link.address), ..RequestContext::new(Caller::Anyone) };
        let token = match node.authenticate(stranger, credentials).await {
            Ok(answer) => answer.token,
            Err(Error::Auth { error: AuthError::NotEnabled, .. }) => return Ok(None),
            Err(Error::Auth { .. }) => return Err(Denial::Password.into()),
            Err(_) if !self.requires_users().await => return Ok(None),
            Err(Error::Store(KvError::Busy { .. })) => return Err(Unidentified::Busy),
            Err(error) => return Err(Unidentified::Unavailable(error)),
        };
        let login = node.identify(Credential::Token(&token)).await?;
        Ok((login.caller != Caller::Anyone).then(|| Identified { login, token: Some(token.into()) }))
    }

    /// Returns whether a login is worth trying. A node with a leader can find out that users were turned on a moment
    /// ago. One without a leader goes by its own state, so that its stale reads do not wait for a quorum.
    async fn may_require_users(&self) -> bool {
        self.requires_users().await || self.gateway.has_leader().await
    }

    /// Returns whether the node refuses requests without a user. Waits for a node that is starting.
    async fn requires_users(&self) -> bool {
        let node = &self.gateway.node;
        node.requires_users() || node.identify(Credential::Nothing).await.is_err()
    }
}
