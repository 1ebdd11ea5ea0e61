//! Users, roles, passwords and tokens: who a client is. What it may do is decided in `admit`.

pub(crate) mod auth;
mod extensions;
mod guesses;
mod logins;
mod passwords;
pub mod tokens;

use rpc_core::runtime::Runtime;
use tokio::sync::{Notify, SetOnce};

use super::Running;

/// Checks of passwords, and the lifetime of tokens.
pub(crate) struct UsersState {
    passwords: passwords::Passwords,
    extensions: extensions::Extensions,
    token_ttl: tokens::TokenTtl,
}

impl UsersState {
    pub(super) fn new(token_ttl: tokens::TokenTtl) -> Self {
        Self {
            passwords: passwords::Passwords::default(),
            extensions: extensions::Extensions::default(),
            token_ttl,
        }
    }
}

/// State that identifies clients by their passwords and tokens.
pub(crate) struct Logins<'a> {
    pub(super) users: &'a UsersState,
    /// Clients of the HTTP server may arrive before the node runs.
    pub(super) running: &'a SetOnce<Running>,
    pub(super) runtime: &'a Runtime,
    /// Notified after users or roles have changed, and every few minutes.
    pub(super) auth_changed: &'a Notify,
}
