//! `auth enable|disable|status`

use clap::{Args, Subcommand};
use kv_client::api::{AuthAnswer, AuthChange, AuthChanged, AuthError, AuthQuestion};
use kv_client::{Outcome, Refusal, WriteError};
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Turn authentication on and off: whether clients without the cluster's key need a user
#[derive(Debug, Args)]
pub(crate) struct Auth {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Require a user from now on. The user root must exist, and have the role root
    ///
    /// Without a key file, this would lock kv-client out, so it is refused unless the nodes set members_only to false.
    Enable,
    /// Stop requiring a user. Users and roles are kept, users with a key keep their limits, and all tokens end
    Disable,
    /// Print whether authentication is on
    Status,
}

#[derive(Debug, Serialize)]
struct StatusObject {
    enabled: bool,
    auth_rev: u64,
}

impl Auth {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        match self.verb {
            Verb::Enable => change(AuthChange::Enable, "authentication is on", context).await,
            Verb::Disable => change(AuthChange::Disable, "authentication is off", context).await,
            Verb::Status => status(context).await.err().unwrap_or(Exit::Done),
        }
    }
}

async fn status(context: &Context) -> Result<(), Exit> {
    let AuthAnswer::Status { enabled, revision } = ask(AuthQuestion::Status, context).await? else {
        return Err(foreign(context));
    };
    match context.format {
        Format::Json => print_json(&StatusObject { enabled, auth_rev: revision }),
        Format::Simple => print_line(if enabled { "authentication is on" } else { "authentication is off" }),
    }
}

/// Changes users or roles, and prints the outcome. `done` says what was done.
pub(crate) async fn change(change: AuthChange, done: &str, context: &Context) -> Exit {
    if let Err(exit) = context.require_no_token_file() {
        return exit;
    }

    let outcome = match context.client.change_auth(change).await {
        Ok(AuthChanged::Done { revision }) => Outcome::Committed { revision, existed: false },
        Ok(AuthChanged::Refused(error)) => return refused(error, context),
        Err(WriteError::NotCommitted(reason)) => Outcome::NotCommitted(reason),
        Err(WriteError::Unknown(token)) => Outcome::Unknown(token),
    };
    let sentence = match outcome {
        Outcome::Committed { .. } => done.to_owned(),
        _ => write::sentence(&outcome, context),
    };
    write::tell_as(&outcome, &write::object(&outcome, context), &sentence, context)
}

/// Requests users or roles.
pub(crate) async fn ask(question: AuthQuestion, context: &Context) -> Result<AuthAnswer, Exit> {
    context.client.auth(question).await.map_err(|refusal| match &refusal {
        Refusal::Node(error) => match error.auth_error() {
            Some(error) => refused(error, context),
            None => context.refused("cannot read users and roles", &refusal),
        },
        Refusal::Unreachable { .. } => context.refused("cannot read users and roles", &refusal),
    })
}

/// Prints a list of names.
pub(crate) async fn print_names(question: AuthQuestion, context: &Context) -> Result<(), Exit> {
    let AuthAnswer::Names(names) = ask(question, context).await? else { return Err(foreign(context)) };
    match context.format {
        Format::Json => print_json(&names),
        Format::Simple => names.iter().try_for_each(|name| print_line(name)),
    }
}

/// Reports an answer that does not belong to its request.
pub(crate) fn foreign(context: &Context) -> Exit {
    context.fail(Exit::Failure, "failed", "the node runs a version with other answers: update it".to_owned())
}

fn refused(error: AuthError, context: &Context) -> Exit {
    let (exit, code) = match error {
        AuthError::UserNotFound
        | AuthError::RoleNotFound
        | AuthError::RoleNotGranted
        | AuthError::PermissionNotGranted => (Exit::NotFound, "not_found"),
        AuthError::UserExists | AuthError::RoleExists => (Exit::ConditionFailed, "exists"),
        AuthError::Limit => (Exit::Limit, "limit"),
        _ => (Exit::Denied, "denied"),
    };
    context.fail(exit, code, error.to_string())
}
