//! `user add-app NAME`

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{ArgGroup, Args};
use kv_client::api::{Access, AuthAnswer, AuthChange, AuthQuestion, KeyRange, Permission};
use kv_client::{UserKey, terminal};

use super::{create, register};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::input;
use crate::cli::io::output::note;
use crate::cli::users::auth::{ask, change};

/// Flags of the command.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("rights").required(true).args(["prefix", "all", "role"])))]
pub(super) struct Application {
    /// Name of the user
    name: String,
    /// Keys that it may read and change, by a new role with its name. Can be repeated
    #[arg(long)]
    prefix: Vec<OsString>,
    /// It may read and change every key
    #[arg(long)]
    all: bool,
    /// It may only read them
    #[arg(long, conflicts_with = "role")]
    read_only: bool,
    /// Give it this existing role instead, for example to replace the credentials of another user
    #[arg(long)]
    role: Option<String>,
    /// New directory for its key and its client.toml [default: NAME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

const KEY_FILE: &str = "user.key";
const SETTINGS_FILE: &str = "client.toml";

impl Application {
    pub(super) async fn add(self, context: &Context) -> Result<Exit, Exit> {
        let prefixes = self.prefixes()?;
        let folder = self.folder()?;
        let Self { name, .. } = &self;
        self.check_role(context).await?;
        let key = write_folder(&folder, context)?;

        let add = AuthChange::AddUser { name: name.clone(), password: None };
        // Without its user, the key in the folder is of no use.
        done(change(add, &format!("user {name} is added"), context).await)
            .inspect_err(|_| remove(&folder))?;
        self.equip(prefixes, &key, &folder, context).await.inspect_err(|_| {
            note(format_args!(
                "user {name} is not complete. To begin again, delete it, any new role of its name, and {}",
                folder.display()
            ));
        })?;

        if !context.quiet {
            note(format_args!(
                "copy {} to the application, and set KV_CLIENT_CONFIG to the {SETTINGS_FILE} in it",
                folder.display()
            ));
        }
        Ok(Exit::Done)
    }

    /// Returns the prefixes for the new role. The empty one covers every key.
    fn prefixes(&self) -> Result<Vec<Bytes>, Exit> {
        if self.all {
            return Ok(vec![Bytes::new()]);
        }
        self.prefix.iter().map(|prefix| input::bound(prefix.clone(), "the prefix")).collect()
    }

    fn folder(&self) -> Result<PathBuf, Exit> {
        let is_plain = !self.name.is_empty() && !self.name.contains('/') && !self.name.starts_with('.');
        let folder = self.dir.clone().or_else(|| is_plain.then(|| PathBuf::from(&self.name)));
        folder.ok_or_else(|| {
            Exit::Usage.because(format_args!(
                "{:?} cannot be the name of a directory: choose one with --dir",
                self.name
            ))
        })
    }

    /// Fails if the named role is missing, or if the new one exists, whose rights the user would then get too.
    async fn check_role(&self, context: &Context) -> Result<(), Exit> {
        if let Some(role) = &self.role {
            return ask(AuthQuestion::Role(role.clone()), context).await.map(drop);
        }
        match ask(AuthQuestion::Roles, context).await? {
            AuthAnswer::Names(roles) if roles.contains(&self.name) => {
                let message =
                    format!("the role {0} exists: choose another name, or pass --role {0}", self.name);
                Err(context.fail(Exit::ConditionFailed, "exists", message))
            }
            _ => Ok(()),
        }
    }

    /// Gives the user its rights and its key.
    async fn equip(
        &self,
        prefixes: Vec<Bytes>,
        key: &UserKey,
        folder: &Path,
        context: &Context,
    ) -> Result<(), Exit> {
        let user = self.name.clone();
        let role = self.role.clone().unwrap_or_else(|| user.clone());
        if self.role.is_none() {
            done(change(AuthChange::AddRole(role.clone()), &format!("role {role} is added"), context).await)?;
        }
        let access = if self.read_only { Access::Read } else { Access::ReadWrite };
        for prefix in prefixes {
            let sentence =
                format!("role {role} has {} for the prefix \"{}\"", access.word(), terminal::field(&prefix));
            let permission = Permission { keys: KeyRange::of_prefix(prefix), access };
            done(
                change(AuthChange::GrantPermission { role: role.clone(), permission }, &sentence, context)
                    .await,
            )?;
        }
        let sentence = format!("user {user} has the role {role}");
        done(change(AuthChange::GrantRole { user: user.clone(), role }, &sentence, context).await)?;

        // The key comes last, because it also limits a running application with a certificate of this name.
        done(register(user, key, &folder.join(KEY_FILE), context).await)
    }
}

/// Creates the folder with a new key and the settings that name it.
fn write_folder(folder: &Path, context: &Context) -> Result<UserKey, Exit> {
    let failed = |error| Exit::Usage.because(format_args!("cannot create {}: {error}", folder.display()));
    DirBuilder::new().mode(0o700).create(folder).map_err(failed)?;
    let endpoints: Vec<&str> = context.client.endpoints().iter().map(|endpoint| endpoint.as_str()).collect();
    let settings = format!("endpoints = {}\nkey_file = \"{KEY_FILE}\"\n", toml::Value::from(endpoints));
    let written = fs::write(folder.join(SETTINGS_FILE), settings).map_err(failed);
    written.and_then(|()| create(&folder.join(KEY_FILE), context)).inspect_err(|_| remove(folder))
}

/// Removes a folder that this command has created.
fn remove(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder) {
        note(format_args!("{} is not used, and cannot be removed: {error}", folder.display()));
    }
}

fn done(exit: Exit) -> Result<(), Exit> {
    if exit == Exit::Done { Ok(()) } else { Err(exit) }
}
