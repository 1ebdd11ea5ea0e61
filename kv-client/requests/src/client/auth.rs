//! Client for users and roles ([`KvAuth`](crate::api::KvAuth)).

use crate::api::{
    AuthAnswer, AuthChange, AuthChangeRequest, AuthChanged, AuthQuestion, AuthToken, Credentials,
    KvAuthClient,
};
use crate::client::{Client, Write, WriteId};
use crate::outcome::{Refusal, WriteError};
use crate::request::retry::Kind;

impl Client {
    /// Returns users, roles, or whether authentication is on.
    ///
    /// # Errors
    /// Fails if the request was refused, or not served in time.
    pub async fn auth(&self, question: AuthQuestion) -> Result<AuthAnswer, Refusal> {
        self.ask(Kind::Question, |node: &KvAuthClient| node.auth(question.clone())).await
    }

    /// Changes users or roles exactly once, however often the request has to be sent.
    ///
    /// # Errors
    /// Fails if the change is certainly not made, or its outcome is unknown. [`WriteError`] distinguishes the two.
    pub async fn change_auth(&self, change: AuthChange) -> Result<AuthChanged, WriteError> {
        change.check().map_err(Refusal::from)?;
        self.in_session(|write| write.change_auth(&change)).await
    }

    /// Returns a token for a user with a password. Programs send it to the HTTP port of any node.
    ///
    /// # Errors
    /// Fails if the name or the password is wrong, or if the request was not served in time.
    pub async fn authenticate(&self, credentials: Credentials) -> Result<AuthToken, Refusal> {
        self.ask(Kind::Question, |node: &KvAuthClient| node.authenticate(credentials.clone())).await
    }
}

impl Write {
    async fn change_auth(self, change: &AuthChange) -> Result<AuthChanged, WriteError> {
        let call = |node: &KvAuthClient, WriteId { cluster, session, sequence, floor }| {
            let change = change.clone();
            node.auth_change(AuthChangeRequest { cluster, session, sequence, floor, change })
        };
        self.settle(call, |_| None).await
    }
}
