//! Users of the HTTP port in this process: who they are, and what they may do.

use std::net::SocketAddr;
use std::sync::Arc;

use kv_client::Token;
use kv_client::api::{AuthError, Caller, KvError};
use rpc_core::runtime::BoxFuture;

use super::Server;

impl Server {
    /// Returns whether requests need a user, as far as this node knows.
    pub fn requires_users(&self) -> bool {
        self.service.requires_users()
    }

    /// Returns the user to whom a token was given. Fails with [`KvError::Denied`] if the token is not valid.
    pub fn user_of(&self, token: String) -> BoxFuture<Result<String, KvError>> {
        self.on_node(KvError::Draining, move |service| async move { service.user_of(&token).await })
    }

    /// Checks that a client may make requests of operators that the port serves itself.
    pub fn check_operator(&self, caller: Caller) -> BoxFuture<Result<(), KvError>> {
        self.on_node(KvError::Draining, move |service| async move { service.check_operator(caller).await })
    }

    /// Returns the token of a write of unknown outcome as its client gets it. That of a user has a proof that the
    /// write is the user's, because nobody else may settle it.
    pub fn write_token(&self, caller: &Caller, token: &Token) -> String {
        let proof = match caller {
            Caller::User(name) => self.service.signer().map(|signer| signer.prove(name, token)),
            Caller::Root | Caller::Anyone => None,
        };
        proof.map_or_else(|| token.to_string(), |proof| format!("{token}.{proof}"))
    }

    /// Returns the token in the output of [`Server::write_token`].
    ///
    /// # Errors
    /// [`KvError::Denied`] if it is none, or if the write belongs to another user.
    pub fn own_write(&self, caller: &Caller, text: &str) -> Result<Token, KvError> {
        let (token, proof) = text.split_once('.').unwrap_or((text, ""));
        let write = token
            .parse()
            .map_err(|error| KvError::Denied { reason: format!("`{token}` is not a token: {error}") })?;
        let Some(signer) = self.service.signer() else { return Ok(write) };
        match caller {
            Caller::Root => Ok(write),
            Caller::Anyone => Err(AuthError::UserEmpty.into()),
            Caller::User(name) if signer.is_proof(name, &write, proof) => Ok(write),
            Caller::User(name) => {
                Err(AuthError::PermissionDenied.because(format_args!("this write is not one of `{name}`")))
            }
        }
    }

    /// Returns whether this node has an audit log.
    pub fn is_audited(&self) -> bool {
        self.service.is_audited()
    }

    /// Adds a request that the port has refused to the audit log. `caller` is [`Caller::Anyone`] if the port does not
    /// know the client.
    pub fn audit_refused(
        &self,
        (caller, address): (&Caller, SocketAddr),
        request: String,
        reason: String,
    ) -> BoxFuture<()> {
        let (service, user) = (Arc::clone(&self.service), caller.name().map(str::to_owned));
        Box::pin(async move { service.audit_refused(address, user, request, reason).await })
    }
}
