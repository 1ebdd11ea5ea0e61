//! Users of the HTTP port in this process: who they are, and what they may do.

use std::net::SocketAddr;
use std::sync::Arc;

use kv_client::Token;
use kv_client::api::{AuthError, Caller, KvError, Login};
use rpc_core::runtime::BoxFuture;

use super::Server;

impl Server {
    /// Returns whether requests need a user, as far as this node knows.
    pub fn requires_users(&self) -> bool {
        self.service.requires_users()
    }

    /// Returns the user to whom a token was given. Fails with [`KvError::Denied`] if the token is not valid.
    pub fn user_of(&self, token: String) -> BoxFuture<Result<String, KvError>> {
        let login = self.identify(token);
        Box::pin(async move {
            match login.await {
                Ok(Login { caller: Caller::User(name), .. }) => Ok(name),
                Err(error) if error.auth_error().is_none() => Err(error),
                _ => Err(AuthError::InvalidToken.into()),
            }
        })
    }

    /// Returns the client of a request with this token, which is empty if the request has none. Fails with
    /// [`KvError::Denied`] if a user is needed and the token is not valid, and otherwise if the node cannot tell now.
    #[doc(hidden)]
    pub fn identify(&self, token: String) -> BoxFuture<Result<Login, KvError>> {
        self.on_node(KvError::Draining, move |service| async move { service.identify(&token).await })
    }

    /// Waits until this node knows all changes of users that were answered before.
    #[doc(hidden)]
    pub fn catch_up(&self) -> BoxFuture<Result<(), KvError>> {
        self.on_node(KvError::Draining, move |service| async move { service.catch_up().await })
    }

    /// Checks that the user of a login still exists, as far as this node knows.
    ///
    /// # Errors
    /// [`KvError::Denied`] if it was removed, even if another user has its name now.
    #[doc(hidden)]
    pub fn check_login(&self, login: &Login) -> Result<(), KvError> {
        self.service.check_login(login)
    }

    /// Waits until the user of a login is removed, and returns the reason for the client. Until then, `token` counts as
    /// used.
    #[doc(hidden)]
    pub fn user_removed(&self, login: Login, token: Option<Arc<str>>) -> BoxFuture<KvError> {
        // Not on the thread of the node, where it would go on after its stream has ended.
        let service = Arc::clone(&self.service);
        Box::pin(async move { service.user_removed(&login, token.as_deref()).await })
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
