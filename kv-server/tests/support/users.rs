//! Helpers of the tests in `users`.

use kv_client::api::{Access, AuthChange, AuthChanged, AuthError, Caller, KeyRange, Permission, ROOT};
use kv_client::{Client, Outcome, Reason, Refusal};

use crate::support::cluster::key;

pub(crate) fn user(name: &str) -> Caller {
    Caller::User(name.to_owned())
}

/// Changes users or roles. Returns the revision.
pub(crate) async fn change(client: &Client, change: AuthChange) -> u64 {
    match client.change_auth(change.clone()).await {
        Ok(AuthChanged::Done { revision }) => revision,
        changed => panic!("{change:?}: {changed:?}"),
    }
}

/// Adds a user with one role, which has the same name and a permission for the keys with a prefix.
pub(crate) async fn add(client: &Client, name: &str, prefix: &str, access: Access) {
    let (name, keys) = (|| name.to_owned(), KeyRange::of_prefix(key(prefix)));
    for step in [
        AuthChange::AddUser { name: name(), password: Some(format!("{}'s", name())) },
        AuthChange::AddRole(name()),
        AuthChange::GrantPermission { role: name(), permission: Permission { keys, access } },
        AuthChange::GrantRole { user: name(), role: name() },
    ] {
        change(client, step).await;
    }
}

/// Adds the user `root`, and turns authentication on.
pub(crate) async fn enable(client: &Client) -> u64 {
    change(client, AuthChange::AddUser { name: ROOT.to_owned(), password: None }).await;
    change(client, AuthChange::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() }).await;
    change(client, AuthChange::Enable).await
}

pub(crate) fn reason(refusal: &Refusal) -> Option<AuthError> {
    let Refusal::Node(error) = refusal else { return None };
    error.auth_error()
}

pub(crate) fn written(outcome: &Outcome) -> Result<(), Option<AuthError>> {
    match outcome {
        Outcome::Committed { .. } => Ok(()),
        Outcome::NotCommitted(Reason::Refused(refusal)) => Err(reason(refusal)),
        outcome => panic!("{outcome:?}"),
    }
}
