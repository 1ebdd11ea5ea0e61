//! Users of the node, once it runs.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use kv_client::Token;
use kv_client::api::{AuthToken, Caller, Credentials, KvError, Login, ReadReply, ReadRequest};
use kv_server::server::Server;
use rpc_core::runtime::BoxFuture;

/// Users of the node and its folder. Until it runs, no request can be served anyway.
pub(super) struct NodeUsers(pub(super) Arc<OnceLock<(Server, PathBuf)>>);

impl NodeUsers {
    fn server(&self) -> Option<&Server> {
        self.0.get().map(|(server, _)| server)
    }

    /// Performs a request at the node, or refuses it if the node does not run yet.
    fn ask<T: Send + 'static>(
        &self,
        request: impl FnOnce(&Server) -> BoxFuture<Result<T, KvError>>,
    ) -> BoxFuture<Result<T, KvError>> {
        let absent = || Box::pin(std::future::ready(Err(KvError::NoQuorum))) as BoxFuture<_>;
        self.server().map_or_else(absent, request)
    }
}

impl kv_http::Users for NodeUsers {
    fn are_required(&self) -> bool {
        self.server().is_some_and(Server::requires_users)
    }

    fn of_token(&self, token: String) -> BoxFuture<Result<String, KvError>> {
        self.ask(|server| server.user_of(token))
    }

    fn check_operator(&self, caller: Caller) -> BoxFuture<Result<(), KvError>> {
        self.ask(|server| server.check_operator(caller))
    }

    fn read(&self, caller: Caller, request: ReadRequest) -> Option<BoxFuture<Result<ReadReply, KvError>>> {
        self.server()?.read_locally_for(caller, request)
    }

    fn write_token(&self, caller: &Caller, token: &Token) -> String {
        self.server().map_or_else(|| token.to_string(), |server| server.write_token(caller, token))
    }

    fn own_write(&self, caller: &Caller, text: &str) -> Result<Token, KvError> {
        self.server().ok_or(KvError::NoQuorum)?.own_write(caller, text)
    }

    fn are_audited(&self) -> bool {
        self.server().is_some_and(Server::is_audited)
    }

    fn audit_refused(&self, client: (&Caller, SocketAddr), request: String, reason: String) -> BoxFuture<()> {
        let absent = || Box::pin(std::future::ready(())) as BoxFuture<_>;
        self.server().map_or_else(absent, |server| server.audit_refused(client, request, reason))
    }

    fn identify(&self, token: String) -> BoxFuture<Result<Login, KvError>> {
        self.ask(|server| server.identify(token))
    }

    fn log_in(
        &self,
        credentials: Credentials,
        address: SocketAddr,
    ) -> Option<BoxFuture<Result<AuthToken, KvError>>> {
        self.server()?.log_in(credentials, address)
    }

    fn catch_up(&self) -> BoxFuture<Result<(), KvError>> {
        self.ask(Server::catch_up)
    }

    fn check_login(&self, login: &Login) -> Result<(), KvError> {
        self.server().ok_or(KvError::NoQuorum)?.check_login(login)
    }

    fn user_removed(&self, login: Login, token: Option<Arc<str>>) -> BoxFuture<KvError> {
        let absent = || Box::pin(std::future::ready(KvError::NoQuorum)) as BoxFuture<_>;
        self.server().map_or_else(absent, |server| server.user_removed(login, token))
    }
}
