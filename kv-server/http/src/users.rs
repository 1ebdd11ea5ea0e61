//! Users of the store, as the node of the port knows them.

use std::future::{pending, ready};
use std::net::SocketAddr;
use std::sync::Arc;

use kv_client::Token;
use kv_client::api::{AuthError, AuthToken, Caller, Credentials, KvError, Login, ReadReply, ReadRequest};
use rpc_core::runtime::BoxFuture;

/// Users of the store. The port names the client of each request to the store, which decides what it may do.
pub trait Users: Send + Sync {
    /// Returns whether requests need a user.
    fn are_required(&self) -> bool;

    /// Returns the user to whom a token was given. Fails with [`KvError::Denied`] if the token is not valid.
    fn of_token(&self, token: String) -> BoxFuture<Result<String, KvError>>;

    /// Checks that a client may make requests of operators that the port serves itself.
    fn check_operator(&self, caller: Caller) -> BoxFuture<Result<(), KvError>>;

    /// Reads a page of keys for a client at the node of the port. Returns `None` if another node should be asked.
    fn read(&self, caller: Caller, request: ReadRequest) -> Option<BoxFuture<Result<ReadReply, KvError>>>;

    /// Returns the token of a write of unknown outcome as its client gets it.
    fn write_token(&self, caller: &Caller, token: &Token) -> String;

    /// Returns the token in the output of [`Users::write_token`].
    ///
    /// # Errors
    /// [`KvError::Denied`] if it is none, or if the write belongs to another client.
    fn own_write(&self, caller: &Caller, text: &str) -> Result<Token, KvError>;

    /// Returns whether the node has an audit log. The port then tells the store the addresses of its clients.
    fn are_audited(&self) -> bool;

    /// Adds a request to the audit log that the port itself has refused. `caller` is as far as it is known.
    fn audit_refused(&self, client: (&Caller, SocketAddr), request: String, reason: String) -> BoxFuture<()>;

    /// Returns the client of a request with this token, which is empty if the request has none. Fails with
    /// [`KvError::Denied`] if a user is needed and the token is not valid, and otherwise if the node cannot tell now.
    #[doc(hidden)]
    fn identify(&self, token: String) -> BoxFuture<Result<Login, KvError>> {
        if !self.are_required() {
            return Box::pin(ready(Ok(Caller::Anyone.into())));
        }
        if token.is_empty() {
            return Box::pin(ready(Err(AuthError::UserEmpty.into())));
        }
        let name = self.of_token(token);
        Box::pin(async move { Ok(Caller::User(name.await?).into()) })
    }

    /// Returns a token for a client at `address`. Returns `None` if the store must be asked.
    #[doc(hidden)]
    fn log_in(
        &self,
        _credentials: Credentials,
        _address: SocketAddr,
    ) -> Option<BoxFuture<Result<AuthToken, KvError>>> {
        None
    }

    /// Waits until the node knows all changes of users that were answered before.
    #[doc(hidden)]
    fn catch_up(&self) -> BoxFuture<Result<(), KvError>> {
        Box::pin(ready(Ok(())))
    }

    /// Checks that the user of a login still exists, as far as the node knows.
    ///
    /// # Errors
    /// [`KvError::Denied`] if it was removed, even if another user has its name now.
    #[doc(hidden)]
    fn check_login(&self, _login: &Login) -> Result<(), KvError> {
        Ok(())
    }

    /// Waits until the user of a login is removed, and returns the reason for the client. Until then, the token counts as
    /// used.
    #[doc(hidden)]
    fn user_removed(&self, _login: Login, _token: Option<Arc<str>>) -> BoxFuture<KvError> {
        Box::pin(pending())
    }
}
