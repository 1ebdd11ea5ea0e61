//! Login of the client of a request: how it begins, and whether it still holds.

use std::future::pending;

use kv_client::Refusal;
use kv_client::api::{AuthToken, Caller, Credentials, KvError};

use super::Gateway;
use crate::store::Store;

impl<S: Store> Gateway<S> {
    /// Returns a token for a user whose password is right.
    pub(crate) async fn log_in(&self, credentials: Credentials) -> Result<AuthToken, Refusal> {
        if let (Some(users), Some(address)) = (&self.site.users, self.address)
            && let Some(token) = users.log_in(credentials.clone(), address)
        {
            match token.await {
                // The client of the store waits for a leader.
                Err(KvError::NoQuorum | KvError::NotLeader { .. }) => {}
                answer => return Ok(answer?),
            }
        }
        self.store.authenticate(credentials).await
    }

    /// Waits until the node knows all changes of users that were answered before.
    pub(crate) async fn catch_up(&self) -> Result<(), KvError> {
        match &self.site.users {
            Some(users) => users.catch_up().await,
            None => Ok(()),
        }
    }

    /// Checks that the user who has logged in was not removed. After a check of the rights of its name, this shows that
    /// they were its own.
    pub(super) fn check_login(&self) -> Result<(), KvError> {
        match &self.site.users {
            Some(users) if self.login.since.is_some() => users.check_login(&self.login),
            _ => Ok(()),
        }
    }

    /// Checks that the token of a stream would still be accepted for a new request.
    pub(super) async fn check_token(&self) -> Result<(), KvError> {
        let (Some(users), Some(token)) = (&self.site.users, &self.token) else { return Ok(()) };
        users.catch_up().await?;
        users.identify(token.to_string()).await.map(drop)
    }

    /// Completes with the reason when the user of the request is removed. Until then, its token counts as used.
    pub(crate) fn user_removed(&self) -> impl Future<Output = KvError> + Send + 'static + use<S> {
        let users = self.site.users.as_ref().filter(|_| matches!(self.login.caller, Caller::User(_)));
        let removed = users.map(|users| users.user_removed(self.login.clone(), self.token.clone()));
        async move {
            match removed {
                Some(removed) => removed.await,
                None => pending().await,
            }
        }
    }
}
