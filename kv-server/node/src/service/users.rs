//! Users, roles, passwords and tokens: who a client is. What it may do is decided in `admit`.

mod auth;
pub(super) mod extensions;
mod guesses;
mod logins;
pub(super) mod passwords;
pub(crate) mod tokens;
