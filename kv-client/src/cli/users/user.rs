//! `user add|add-app|delete|get|list|passwd|new-key|grant-role|revoke-role`

mod application;

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, Subcommand};
use kv_client::UserKey;
use kv_client::api::{AuthChange, AuthQuestion};
use rpc_core::driver::key_file;
use rpc_core::security::{KeyRing, KeySet, NodeKey, RingKeys, SharedKey};

use self::application::Application;
use super::auth::{change, print_names};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::output::note;
use crate::cli::io::password::PasswordFile;

/// Manage users, who may do what their roles allow
#[derive(Debug, Args)]
pub(crate) struct User {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Add a user. With the cluster's key, write a key for the user to NAME.key; otherwise ask for a password
    Add {
        /// Name of the user
        name: String,
        #[command(flatten)]
        password: PasswordFile,
        /// Add a user without a password, who needs a client certificate with this name
        #[arg(long, conflicts_with = "password_file")]
        no_password: bool,
        /// Write the key of the user, for --key-file, to this file instead of NAME.key
        #[arg(long, value_name = "FILE")]
        new_key: Option<PathBuf>,
    },
    /// Add a user for an application, with rights for a prefix, and write a directory with its key and its client.toml
    AddApp(Application),
    /// Remove a user
    Delete {
        /// Name of the user
        name: String,
    },
    /// Print the roles of a user
    Get {
        /// Name of the user
        name: String,
    },
    /// Print the names of all users
    List,
    /// Change the password of a user. The tokens of the user end
    Passwd {
        /// Name of the user
        name: String,
        #[command(flatten)]
        password: PasswordFile,
    },
    /// Write a new key for a user to a file, for --key-file. The previous key is revoked
    NewKey {
        /// Name of the user
        name: String,
        /// New file
        file: PathBuf,
    },
    /// Give a role to a user
    GrantRole {
        /// Name of the user
        user: String,
        /// Name of the role
        role: String,
    },
    /// Take a role from a user
    RevokeRole {
        /// Name of the user
        user: String,
        /// Name of the role
        role: String,
    },
}

impl User {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let (change_to, done) = match self.verb {
            Verb::Add { name, password, no_password, new_key } => {
                let new_key = match new_key {
                    None if !no_password && !password.is_given() => match default_file(&name, context) {
                        Ok(file) => file,
                        Err(exit) => return exit,
                    },
                    chosen => chosen,
                };
                let has_none = no_password || new_key.is_some() && !password.is_given();
                let password = if has_none { Ok(None) } else { password.read().map(Some) };
                let done = format!("user {name} is added");
                let add = match password {
                    Ok(password) => AuthChange::AddUser { name: name.clone(), password },
                    Err(exit) => return exit,
                };
                let Some(file) = new_key else { return change(add, &done, context).await };
                // Before the user exists, because the file may be refused.
                let key = match create(&file, context) {
                    Ok(key) => key,
                    Err(exit) => return exit,
                };
                let added = change(add, &done, context).await;
                if added != Exit::Done {
                    discard(&file);
                    return added;
                }
                return register(name, &key, &file, context).await;
            }
            Verb::AddApp(application) => return application.add(context).await.unwrap_or_else(|exit| exit),
            Verb::NewKey { name, file } => {
                return match create(&file, context) {
                    Ok(key) => register(name, &key, &file, context).await,
                    Err(exit) => exit,
                };
            }
            Verb::Delete { name } => {
                let done = format!("user {name} is deleted");
                (AuthChange::DeleteUser(name), done)
            }
            Verb::Passwd { name, password } => {
                let done = format!("the password of {name} is changed");
                match password.read() {
                    Ok(password) => (AuthChange::ChangePassword { name, password }, done),
                    Err(exit) => return exit,
                }
            }
            Verb::GrantRole { user, role } => {
                let done = format!("user {user} has the role {role}");
                (AuthChange::GrantRole { user, role }, done)
            }
            Verb::RevokeRole { user, role } => {
                let done = format!("user {user} no longer has the role {role}");
                (AuthChange::RevokeRole { user, role }, done)
            }
            Verb::Get { name } => return exit_of(print_names(AuthQuestion::User(name), context).await),
            Verb::List => return exit_of(print_names(AuthQuestion::Users, context).await),
        };
        change(change_to, &done, context).await
    }
}

/// Returns the file for the key of a new user, or `None` without the cluster's key, which such keys need.
fn default_file(name: &str, context: &Context) -> Result<Option<PathBuf>, Exit> {
    if cluster_keys(context).is_none() {
        return Ok(None);
    }
    let file = PathBuf::from(format!("{name}.key"));
    // A path with a folder would end elsewhere.
    if file.file_name() != Some(file.as_os_str()) || name.starts_with('.') {
        let why = format!("{name:?} cannot be the name of a key file: choose one with --new-key FILE");
        return Err(Exit::Usage.because(why));
    }
    Ok(Some(file))
}

/// Returns the keys of the cluster, if the command has them.
fn cluster_keys(context: &Context) -> Option<KeySet<SharedKey>> {
    match context.key_ring.as_ref().map(KeyRing::keys) {
        Some(RingKeys::Shared(keys)) => Some(keys),
        _ => None,
    }
}

/// Creates the key of a user, and writes it to a new file.
fn create(file: &Path, context: &Context) -> Result<UserKey, Exit> {
    let usage = |why: String| Exit::Usage.because(why);
    let Some(cluster) = cluster_keys(context) else {
        return Err(usage("a key for a user needs the cluster's key: pass it with --key-file".to_owned()));
    };
    let mut random = [0; 32];
    context.runtime.fill_random(&mut random);
    let key = UserKey::of_parts(NodeKey::new(random), cluster.map(SharedKey::for_clients));
    key_file::write_text(file, &key.to_text()).map_err(|error| usage(error.to_string()))?;
    Ok(key)
}

/// Tells the cluster the public key of a user. The file stays if the outcome is unknown.
async fn register(name: String, key: &UserKey, file: &Path, context: &Context) -> Exit {
    let done = format!("the key of {name} is in {}", file.display());
    let public = Bytes::copy_from_slice(&key.public().0);
    let registered = change(AuthChange::SetKey { name, key: public }, &done, context).await;
    if !matches!(registered, Exit::Done | Exit::Unknown) {
        discard(file);
    }
    if registered == Exit::Done && cluster_keys(context).is_some_and(|keys| keys.has_two()) {
        crate::cli::cluster::key::show(key.clone(), context).await;
    }
    registered
}

/// Removes a key file that this command has written, and that no node knows.
fn discard(file: &Path) {
    if let Err(error) = fs::remove_file(file) {
        note(format_args!("{} has a key that is not used, and cannot be removed: {error}", file.display()));
    }
}

fn exit_of(printed: Result<(), Exit>) -> Exit {
    printed.err().unwrap_or(Exit::Done)
}
