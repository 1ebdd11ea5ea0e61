//! `role add|delete|get|list|grant-permission|revoke-permission`

use std::ffi::OsString;

use clap::{Args, Subcommand, ValueEnum};
use kv_client::api::{Access, AuthAnswer, AuthChange, AuthQuestion, KeyRange, Permission};
use serde::Serialize;

use super::auth::{ask, change, foreign, print_names};
use crate::cli::common::context::Context;
use crate::cli::io::input;
use crate::cli::io::output::{Fields, print_json, print_while_read};
use crate::cli::keys::get::PairObject;
use crate::cli::{Exit, Format};

/// Manage roles: permissions for keys that users have
#[derive(Debug, Args)]
pub(crate) struct Role {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Add a role
    Add {
        /// Name of the role
        role: String,
    },
    /// Remove a role, also from its users
    Delete {
        /// Name of the role
        role: String,
    },
    /// Print the permissions of a role
    Get {
        /// Name of the role
        role: String,
    },
    /// Print the names of all roles
    List,
    /// Give a permission to a role. It takes the place of one for the same keys
    GrantPermission {
        /// Name of the role
        role: String,
        /// Requests that are allowed
        #[arg(value_enum)]
        access: Allowed,
        #[command(flatten)]
        keys: Keys,
    },
    /// Take the permission for exactly these keys from a role
    RevokePermission {
        /// Name of the role
        role: String,
        #[command(flatten)]
        keys: Keys,
    },
}

/// Requests that a permission allows.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Allowed {
    /// Reads and watches
    Read,
    /// Changes
    Write,
    /// Both
    Readwrite,
}

/// Keys of a permission.
#[derive(Debug, Args)]
struct Keys {
    /// Key, or the first one of a range
    #[arg(required_unless_present = "all")]
    key: Option<OsString>,
    /// End of the range, which is not part of it
    range_end: Option<OsString>,
    /// All keys that begin with KEY
    #[arg(long, conflicts_with_all = ["range_end", "from_key"])]
    prefix: bool,
    /// All keys from KEY on
    #[arg(long, conflicts_with = "range_end")]
    from_key: bool,
    /// The range of all keys
    #[arg(long, conflicts_with_all = ["key", "prefix", "from_key"])]
    all: bool,
}

impl Keys {
    fn range(self) -> Result<KeyRange, Exit> {
        if self.all {
            return Ok(KeyRange::default());
        }

        let from = input::bound(self.key.unwrap_or_default(), "the key")?;
        match self.range_end.map(input::bytes) {
            Some(end) if end <= from => {
                Err(Exit::Usage
                    .because("nothing was sent: the end of the range must sort after its first key"))
            }
            Some(end) => Ok(KeyRange { from, to: Some(end) }),
            None if self.prefix => Ok(KeyRange::of_prefix(from)),
            None if self.from_key => Ok(KeyRange { from, to: None }),
            None => Ok(KeyRange::of_key(from)),
        }
    }
}

/// Permission in JSON.
#[derive(Debug, Serialize)]
struct PermissionObject<'a> {
    access: &'static str,
    from: PairObject<'a>,
    /// End of the range; null if it has none.
    to: Option<PairObject<'a>>,
}

impl Role {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.execute(context).await.unwrap_or_else(|exit| exit)
    }

    async fn execute(self, context: &Context) -> Result<Exit, Exit> {
        let (change_to, done) = match self.verb {
            Verb::Add { role } => {
                let done = format!("role {role} is added");
                (AuthChange::AddRole(role), done)
            }
            Verb::Delete { role } => {
                let done = format!("role {role} is deleted");
                (AuthChange::DeleteRole(role), done)
            }
            Verb::GrantPermission { role, access, keys } => {
                let access = match access {
                    Allowed::Read => Access::Read,
                    Allowed::Write => Access::Write,
                    Allowed::Readwrite => Access::ReadWrite,
                };
                let done = format!("role {role} has the permission");
                let permission = Permission { keys: keys.range()?, access };
                (AuthChange::GrantPermission { role, permission }, done)
            }
            Verb::RevokePermission { role, keys } => {
                let done = format!("role {role} no longer has the permission");
                (AuthChange::RevokePermission { role, keys: keys.range()? }, done)
            }
            Verb::Get { role } => return show(role, context).await.map(|()| Exit::Done),
            Verb::List => return print_names(AuthQuestion::Roles, context).await.map(|()| Exit::Done),
        };
        Ok(change(change_to, &done, context).await)
    }
}

async fn show(role: String, context: &Context) -> Result<(), Exit> {
    let AuthAnswer::Permissions(permissions) = ask(AuthQuestion::Role(role), context).await? else {
        return Err(foreign(context));
    };
    if context.format == Format::Json {
        let object = |it| {
            let Permission { keys: KeyRange { from, to }, access }: &Permission = it;
            let to = to.as_ref().map(|to| PairObject::new(to, None));
            PermissionObject { access: access.word(), from: PairObject::new(from, None), to }
        };
        return print_json(&permissions.iter().map(object).collect::<Vec<_>>());
    }
    let (fields, mut text) = (Fields::of_stdout(), Vec::new());
    for Permission { keys, access } in &permissions {
        let (kind, end) = match &keys.to {
            None if keys.from == [0][..] => {
                text.extend_from_slice(format!("{}\tprefix\t\n", access.word()).as_bytes());
                continue;
            }
            Some(_) if *keys == KeyRange::of_key(keys.from.clone()) => ("key", None),
            _ if *keys == KeyRange::of_prefix(keys.from.clone()) => ("prefix", None),
            Some(to) => ("range", Some(to)),
            None => ("from", None),
        };
        text.extend_from_slice(format!("{}\t{kind}\t", access.word()).as_bytes());
        fields.push(&mut text, &keys.from);
        if let Some(end) = end {
            text.push(b'\t');
            fields.push(&mut text, end);
        }
        text.push(b'\n');
    }
    print_while_read(&text).map(|_| ())
}
