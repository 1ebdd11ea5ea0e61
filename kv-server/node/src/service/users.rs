//! Users, roles, passwords and tokens: who a client is. What it may do is decided in `admit`.

mod auth;
mod extensions;
mod guesses;
mod logins;
mod passwords;
pub(crate) mod tokens;

use std::sync::OnceLock;

/// Checks of passwords, and the lifetime of tokens.
#[derive(Default)]
pub(crate) struct UsersState {
    passwords: passwords::Passwords,
    extensions: extensions::Extensions,
    /// Not set if it is the default.
    pub(crate) token_ttl: OnceLock<tokens::TokenTtl>,
}
