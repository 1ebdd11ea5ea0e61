//! Results of the search for the client of a request.

use std::sync::Arc;

use kv_client::api::{AuthError, Caller, Login};
use kv_server_node::types::Error;

use crate::request::guard::Denial;

/// Client that is let in.
pub(super) struct Identified {
    pub(super) login: Login,
    /// Token of its user, if it has sent one.
    pub(super) token: Option<Arc<str>>,
}

/// Reason why a client is not let in.
pub(super) enum Unidentified {
    Denied(Denial),
    /// The node cannot tell now who the client is, or whether it needs a user.
    Unavailable(Error),
    /// Too many passwords wait to be checked.
    Busy,
}

impl From<Caller> for Identified {
    fn from(caller: Caller) -> Self {
        Self { login: caller.into(), token: None }
    }
}

impl From<Denial> for Unidentified {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

impl From<Error> for Unidentified {
    fn from(error: Error) -> Self {
        match error.auth() {
            Some(AuthError::UserEmpty) => Self::Denied(Denial::User),
            Some(_) => Self::Denied(Denial::Token),
            None => Self::Unavailable(error),
        }
    }
}
