//! Commands for users and roles. The cluster checks the rights, not they.

pub(super) mod auth;
pub(super) mod role;
pub(super) mod user;
