//! Users, roles, and whether authentication is on: plain rows, and the commands that change them.
//!
//! ```text
//! 0x08           | 1 | settings |
//! 0x09 | name    | 1 | user |
//! 0x0a | name    | 1 | role |
//! 0x0b | public key | name of its user |         since format level 6
//! ```
//! Settings, users and roles are CBOR. While authentication is on, a bit of the machine's mark is set, so that a
//! request needs no row to learn that it is off.

mod copy;

use std::io;
use std::ops::ControlFlow;

use bytes::{BufMut, Bytes, BytesMut};
use kv_client_protocol::api::{AuthError, KeyRange, Permission, ROOT};
use raft_node::machine::{Memo, RowsRead, VersionedRows, VersionsRead};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::copy::AccessRows;
use super::token_ends::{self, Extension};
use super::{CLASS_AUTH, CLASS_ROLE, CLASS_USER, CLASS_USER_KEY, FORMAT, decode, encode_as, note};
use crate::levels::{LEVEL_KEYS, LEVEL_LOGINS, LEVEL_USERS};
use crate::record::Record;
use crate::stored;

/// Command that changes users or roles. Part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthCommand {
    /// Turns authentication on. The secret signs the tokens from now on.
    #[serde(rename = "e")]
    Enable(Bytes),
    /// Turns authentication off.
    #[serde(rename = "d")]
    Disable,
    /// Adds a user. One without a password needs a certificate or a key.
    #[serde(rename = "ua")]
    AddUser(String, Option<Password>),
    /// Removes a user.
    #[serde(rename = "ud")]
    DeleteUser(String),
    /// Sets the password of a user, and ends its logins.
    #[serde(rename = "up")]
    ChangePassword(String, Password),
    /// Gives the user, which is named first, a role.
    #[serde(rename = "ug")]
    GrantRole(String, String),
    /// Registers the public key of a user. Since format level 6.
    #[serde(rename = "uk")]
    SetKey(String, Bytes),
    /// Takes a role from a user.
    #[serde(rename = "ur")]
    RevokeRole(String, String),
    /// Adds a role without permissions.
    #[serde(rename = "ra")]
    AddRole(String),
    /// Removes a role, also from its users.
    #[serde(rename = "rd")]
    DeleteRole(String),
    /// Adds a permission to a role.
    #[serde(rename = "rg")]
    GrantPermission(String, #[serde(with = "stored")] Permission),
    /// Takes the permission for exactly this range from a role.
    #[serde(rename = "rr")]
    RevokePermission(String, #[serde(with = "stored")] KeyRange),
    /// Replaces a hash by bcrypt with another hash of the same password. Tokens stay valid. Since format level 7.
    #[serde(rename = "uh")]
    Rehash {
        /// Name of the user.
        #[serde(rename = "n")]
        name: String,
        /// [`User::since`] when the password was checked.
        #[serde(rename = "c")]
        since: u64,
        /// New hash of the same password.
        #[serde(rename = "p")]
        password: Password,
    },
    /// As [`AuthCommand::ChangePassword`], but the open streams of the user go on. Since format level 7.
    #[serde(rename = "un")]
    NewPassword(String, Password),
    /// Extends tokens that are in use. Since format level 7.
    #[serde(rename = "te")]
    ExtendTokens(Extension),
}

impl AuthCommand {
    /// Returns the format level since which there is this command.
    pub(super) fn level(&self) -> u8 {
        match self {
            Self::Rehash { .. } | Self::NewPassword(..) | Self::ExtendTokens(_) => LEVEL_LOGINS,
            Self::SetKey(..) => LEVEL_KEYS,
            _ => LEVEL_USERS,
        }
    }
}

/// Password as it is stored: its hash by argon2id or bcrypt, with everything that is needed to compare another one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    /// Random bytes that are hashed with the password. A hash by bcrypt contains its own.
    #[serde(rename = "s")]
    pub salt: Bytes,
    /// Output of Argon2, or the text form of bcrypt.
    #[serde(rename = "h")]
    pub hash: Bytes,
    /// Memory that the hash takes, in KiB.
    #[serde(rename = "m")]
    pub memory_kib: u32,
    /// Number of passes over the memory.
    #[serde(rename = "p")]
    pub passes: u32,
    /// True for a password that was imported from etcd. `hash` is then the text that bcrypt makes, which has the salt
    /// and the cost, and the other fields are empty. Since format level 7.
    #[serde(rename = "b", default, skip_serializing_if = "std::ops::Not::not")]
    is_bcrypt: bool,
}

impl Password {
    /// Creates a password with a hash by argon2id.
    pub fn argon2(salt: Bytes, hash: Bytes, memory_kib: u32, passes: u32) -> Self {
        Self { salt, hash, memory_kib, passes, is_bcrypt: false }
    }

    /// Creates a password from a text such as `$2a$10$...`. Returns `None` if the text is no hash by bcrypt, or if its
    /// cost is above `BCRYPT_COST_MAX`.
    pub fn bcrypt(text: &[u8]) -> Option<Self> {
        let parts: bcrypt::HashParts = str::from_utf8(text).ok()?.parse().ok()?;
        if !(BCRYPT_COST_MIN..=BCRYPT_COST_MAX).contains(&parts.get_cost()) {
            return None;
        }
        let hash = Bytes::copy_from_slice(text);
        Some(Self { salt: Bytes::new(), hash, memory_kib: 0, passes: 0, is_bcrypt: true })
    }

    /// Returns the text of the hash if it is one by bcrypt.
    pub fn as_bcrypt(&self) -> Option<&[u8]> {
        self.is_bcrypt.then_some(&self.hash)
    }
}

/// Row about all users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Number of changes of users, roles and this row.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Key that signs the tokens. Empty while authentication is off.
    #[serde(rename = "k")]
    pub secret: Bytes,
    /// Number of users.
    #[serde(rename = "nu")]
    pub users: u32,
    /// Number of roles.
    #[serde(rename = "nr")]
    pub roles: u32,
}

/// Row of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// `None` for a user that needs a client certificate.
    #[serde(rename = "p")]
    pub password: Option<Password>,
    /// Number of the change that created the user, or last changed the password. Earlier tokens are not valid.
    #[serde(rename = "c")]
    pub since: u64,
    /// Roles in ascending order.
    #[serde(rename = "r")]
    pub roles: Vec<String>,
    /// Public key for connections over UDP; empty if there is none.
    #[serde(rename = "k", default, skip_serializing_if = "Bytes::is_empty")]
    pub key: Bytes,
    /// Value that `since` had before the first [`AuthCommand::NewPassword`]. Since format level 7.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_since: Option<u64>,
}

impl User {
    /// Returns whether a login that was made at this value of [`User::since`] is one of this user, and not of an earlier
    /// or later one with the same name.
    pub(crate) fn has_login(&self, since: u64) -> bool {
        (self.first_since.unwrap_or(self.since)..=self.since).contains(&since)
    }
}

/// Row of a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Permissions in the order of their keys, one for each range.
    #[serde(rename = "p", with = "stored")]
    pub permissions: Vec<Permission>,
}

/// Returns whether requests need a user.
pub fn is_on(rows: &(impl VersionsRead + ?Sized)) -> bool {
    is_on_by(rows.mark())
}

/// As [`is_on`], from the mark of the rows.
pub fn is_on_by(mark: u8) -> bool {
    mark & AUTH_ON != 0
}

/// Returns the row about all users.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn settings(rows: &(impl RowsRead + ?Sized)) -> io::Result<Settings> {
    Ok(read(rows, &[CLASS_AUTH])?.unwrap_or_default())
}

/// Returns a user.
///
/// # Errors
/// As [`settings`].
pub fn user(rows: &(impl RowsRead + ?Sized), name: &str) -> io::Result<Option<User>> {
    read(rows, &row_of_user(name))
}

/// Returns the name of the user with this public key.
///
/// # Errors
/// Fails if the disk fails.
pub fn user_with_key(rows: &dyn VersionsRead, key: &[u8]) -> io::Result<Option<String>> {
    let row = row_of_key(key);
    let name = Memo::value(rows.memo(), &row, || rows.get(&row))?;
    Ok(name.as_deref().map(|name| String::from_utf8_lossy(name).into_owned()))
}

/// Returns a role.
///
/// # Errors
/// As [`settings`].
pub fn role(rows: &(impl RowsRead + ?Sized), name: &str) -> io::Result<Option<Role>> {
    read(rows, &named(CLASS_ROLE, name))
}

/// Returns the names of all users in ascending order.
///
/// # Errors
/// Fails if the disk fails.
pub fn users(rows: &(impl RowsRead + ?Sized)) -> io::Result<Vec<String>> {
    names(rows, CLASS_USER)
}

/// Returns the names of all roles in ascending order.
///
/// # Errors
/// Fails if the disk fails.
pub fn roles(rows: &(impl RowsRead + ?Sized)) -> io::Result<Vec<String>> {
    names(rows, CLASS_ROLE)
}

/// Performs a command. A command that etcd would refuse changes nothing.
pub(super) fn change(
    rows: &mut dyn VersionedRows,
    command: AuthCommand,
) -> io::Result<Result<(), AuthError>> {
    let mut settings = settings(rows)?;
    settings.revision += 1;
    match perform(rows, &mut settings, command) {
        Ok(()) => write(rows, &[CLASS_AUTH], &settings).map(Ok),
        Err(Halt::Refused(error)) => Ok(Err(error)),
        // Nothing is left to do.
        Err(Halt::Done) => Ok(Ok(())),
        Err(Halt::Disk(error)) => Err(error),
    }
}

/// Returns whether a command only takes rights away. A leader with a full disk still accepts it.
pub(super) fn frees_space(command: &AuthCommand) -> bool {
    match command {
        AuthCommand::DeleteUser(_)
        | AuthCommand::RevokeRole(..)
        | AuthCommand::DeleteRole(_)
        | AuthCommand::RevokePermission(..) => true,
        AuthCommand::Enable(_)
        | AuthCommand::Disable
        | AuthCommand::AddUser(..)
        | AuthCommand::ChangePassword(..)
        | AuthCommand::Rehash { .. }
        | AuthCommand::NewPassword(..)
        | AuthCommand::ExtendTokens(_)
        | AuthCommand::SetKey(..)
        | AuthCommand::GrantRole(..)
        | AuthCommand::AddRole(_)
        | AuthCommand::GrantPermission(..) => false,
    }
}

/// End of a command that changes no user, no role and no setting.
enum Halt {
    Refused(AuthError),
    Done,
    Disk(io::Error),
}

impl From<AuthError> for Halt {
    fn from(error: AuthError) -> Self {
        Self::Refused(error)
    }
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

fn perform(rows: &mut dyn VersionedRows, settings: &mut Settings, command: AuthCommand) -> Result<(), Halt> {
    let is_on = is_on(rows);
    match command {
        AuthCommand::Enable(_) if is_on => return Err(Halt::Done),
        AuthCommand::Enable(secret) => {
            let root = user(rows, ROOT)?.ok_or(AuthError::RootUserMissing)?;
            if !has_role(&root, ROOT) {
                return Err(AuthError::RootRoleMissing.into());
            }
            settings.secret = secret;
            rows.set_mark(rows.mark() | AUTH_ON);
        }
        AuthCommand::Disable if !is_on => return Err(Halt::Done),
        AuthCommand::Disable => {
            settings.secret = Bytes::new();
            rows.set_mark(rows.mark() & !AUTH_ON);
        }
        AuthCommand::AddUser(name, password) => {
            if user(rows, &name)?.is_some() {
                return Err(AuthError::UserExists.into());
            }
            settings.users = one_more(settings.users, COUNT_MAX)?;
            let user = User {
                password,
                since: settings.revision,
                roles: Vec::new(),
                key: Bytes::new(),
                first_since: None,
            };
            write(rows, &row_of_user(&name), &user)?;
        }
        AuthCommand::DeleteUser(name) => {
            if is_on && name == ROOT {
                return Err(AuthError::InvalidManagement.into());
            }
            let user = user(rows, &name)?.ok_or(AuthError::UserNotFound)?;
            forget_key(rows, &user)?;
            settings.users = settings.users.saturating_sub(1);
            set_row(rows, &row_of_user(&name), None)?;
        }
        AuthCommand::ChangePassword(name, password) => {
            let user = user(rows, &name)?.ok_or(AuthError::UserNotFound)?;
            let user = User { password: Some(password), since: settings.revision, ..user };
            write(rows, &row_of_user(&name), &user)?;
        }
        AuthCommand::NewPassword(name, password) => {
            let user = user(rows, &name)?.ok_or(AuthError::UserNotFound)?;
            let first_since = user.first_since.or(Some(user.since));
            let user = User { password: Some(password), since: settings.revision, first_since, ..user };
            write(rows, &row_of_user(&name), &user)?;
        }
        AuthCommand::ExtendTokens(extension) => {
            token_ends::extend(rows, &extension)?;
            return Err(Halt::Done);
        }
        AuthCommand::Rehash { name, since, password } => {
            let user = user(rows, &name)?.ok_or(AuthError::UserNotFound)?;
            // The password may have been changed meanwhile, or another login was faster.
            if user.since != since || !user.password.as_ref().is_some_and(|stored| stored.is_bcrypt) {
                return Err(Halt::Done);
            }
            write(rows, &row_of_user(&name), &User { password: Some(password), ..user })?;
        }
        AuthCommand::SetKey(name, key) => {
            let before = user(rows, &name)?.ok_or(AuthError::UserNotFound)?;
            if user_with_key(rows, &key)?.is_some_and(|owner| owner != name) {
                return Err(AuthError::UserExists.into());
            }
            forget_key(rows, &before)?;
            set_row(rows, &row_of_key(&key), Some(Bytes::copy_from_slice(name.as_bytes())))?;
            write(rows, &row_of_user(&name), &User { key, ..before })?;
        }
        AuthCommand::GrantRole(name, granted) => {
            let mut user = user(rows, &name)?.ok_or(AuthError::UserNotFound)?;
            // As in etcd, the role `root` needs no row.
            if granted != ROOT && role(rows, &granted)?.is_none() {
                return Err(AuthError::RoleNotFound.into());
            }
            let Err(position) = user.roles.binary_search(&granted) else { return Err(Halt::Done) };
            one_more(user.roles.len() as u32, USER_ROLES_MAX)?;
            user.roles.insert(position, granted);
            write(rows, &row_of_user(&name), &user)?;
        }
        AuthCommand::RevokeRole(name, revoked) => {
            if is_on && name == ROOT && revoked == ROOT {
                return Err(AuthError::InvalidManagement.into());
            }
            let mut user = user(rows, &name)?.ok_or(AuthError::UserNotFound)?;
            let position = user.roles.binary_search(&revoked).map_err(|_| AuthError::RoleNotGranted)?;
            user.roles.remove(position);
            write(rows, &row_of_user(&name), &user)?;
        }
        AuthCommand::AddRole(name) => {
            if role(rows, &name)?.is_some() {
                return Err(AuthError::RoleExists.into());
            }
            settings.roles = one_more(settings.roles, COUNT_MAX)?;
            write(rows, &named(CLASS_ROLE, &name), &Role::default())?;
        }
        AuthCommand::DeleteRole(name) => {
            if is_on && name == ROOT {
                return Err(AuthError::InvalidManagement.into());
            }
            role(rows, &name)?.ok_or(AuthError::RoleNotFound)?;
            settings.roles = settings.roles.saturating_sub(1);
            set_row(rows, &named(CLASS_ROLE, &name), None)?;
            take_from_users(rows, &name)?;
        }
        AuthCommand::GrantPermission(name, permission) => {
            let mut role = role(rows, &name)?.ok_or(AuthError::RoleNotFound)?;
            match position_of(&role, &permission.keys) {
                Ok(position) => role.permissions[position] = permission,
                Err(position) => {
                    one_more(role.permissions.len() as u32, PERMISSIONS_MAX)?;
                    role.permissions.insert(position, permission);
                }
            }
            let size = |it: &Permission| it.keys.from.len() + it.keys.to.as_ref().map_or(0, Bytes::len);
            if role.permissions.iter().map(size).sum::<usize>() > PERMISSIONS_SIZE_MAX {
                return Err(AuthError::Limit.into());
            }
            write(rows, &named(CLASS_ROLE, &name), &role)?;
        }
        AuthCommand::RevokePermission(name, keys) => {
            let mut role = role(rows, &name)?.ok_or(AuthError::RoleNotFound)?;
            let position = position_of(&role, &keys).map_err(|_| AuthError::PermissionNotGranted)?;
            role.permissions.remove(position);
            write(rows, &named(CLASS_ROLE, &name), &role)?;
        }
    }
    Ok(())
}

/// Returns whether a user has a role.
pub(crate) fn has_role(user: &User, role: &str) -> bool {
    user.roles.iter().any(|own| own == role)
}

/// Returns the position of the permission for exactly this range, or where it would be.
fn position_of(role: &Role, keys: &KeyRange) -> Result<usize, usize> {
    role.permissions.binary_search_by(|it| (&it.keys.from, &it.keys.to).cmp(&(&keys.from, &keys.to)))
}

/// Removes the row of the key of a user, if there is one.
fn forget_key(rows: &mut dyn VersionedRows, user: &User) -> io::Result<()> {
    if user.key.is_empty() { Ok(()) } else { set_row(rows, &row_of_key(&user.key), None) }
}

/// Returns the key of the row of a user.
pub(super) fn row_of_user(name: &str) -> Bytes {
    named(CLASS_USER, name)
}

fn row_of_key(key: &[u8]) -> Bytes {
    [&[CLASS_USER_KEY], key].concat().into()
}

/// Takes a role that was removed from its users.
fn take_from_users(rows: &mut dyn VersionedRows, role: &str) -> io::Result<()> {
    let mut changed = Vec::new();
    rows.scan(&[CLASS_USER], Some(&[CLASS_USER + 1]), &mut |key, row| {
        let mut user: User = decode(&row).ok_or_else(damaged)?;
        if let Some(position) = user.roles.iter().position(|own| own == role) {
            user.roles.remove(position);
            changed.push((key, user));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    changed.into_iter().try_for_each(|(key, user)| write(rows, &key, &user))
}

fn one_more(count: u32, max: u32) -> Result<u32, AuthError> {
    if count < max { Ok(count + 1) } else { Err(AuthError::Limit) }
}

fn names(rows: &(impl RowsRead + ?Sized), class: u8) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    rows.scan(&[class], Some(&[class + 1]), &mut |key, _| {
        names.push(String::from_utf8(key[1..].to_vec()).map_err(|_| damaged())?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(names)
}

fn named(class: u8, name: &str) -> Bytes {
    let mut key = BytesMut::with_capacity(1 + name.len());
    key.put_u8(class);
    key.put_slice(name.as_bytes());
    key.freeze()
}

fn read<T: DeserializeOwned>(rows: &(impl RowsRead + ?Sized), key: &[u8]) -> io::Result<Option<T>> {
    rows.get(key)?.map(|row| decode(&row).ok_or_else(damaged)).transpose()
}

fn write(rows: &mut dyn VersionedRows, key: &[u8], value: &impl Serialize) -> io::Result<()> {
    set_row(rows, key, Some(encode_as(FORMAT, value, 0).map_err(io::Error::other)?))
}

/// Sets or removes a row. Every change of this module goes through here, so that the backups have it.
fn set_row(rows: &mut dyn VersionedRows, key: &[u8], value: Option<Bytes>) -> io::Result<()> {
    note(rows, &Record::Access { row: Bytes::copy_from_slice(key), value: value.clone() });
    match value {
        Some(value) => rows.put(key, value),
        None => rows.delete(key),
    }
}

/// Returns whether a row is one of this module.
pub(super) fn has_row(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(CLASS_AUTH | CLASS_USER | CLASS_ROLE | CLASS_USER_KEY)))
}

/// Sets or removes a row as a backup has it.
pub(super) fn restore_row(rows: &mut dyn VersionedRows, key: &[u8], value: Option<Bytes>) -> io::Result<()> {
    if !has_row(key) {
        return Err(damaged());
    }
    set_row(rows, key, value)?;
    if key == [CLASS_AUTH] {
        let on = if settings(rows)?.secret.is_empty() { 0 } else { AUTH_ON };
        rows.set_mark(rows.mark() & !AUTH_ON | on);
    }
    Ok(())
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the row of a user or a role is damaged")
}

/// Shows no hash.
impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password")
    }
}

/// Bit of the machine's mark that is set while authentication is on.
const AUTH_ON: u8 = 2;
/// Maximum number of users, and of roles. Part of the log format, as the limits below.
pub const COUNT_MAX: u32 = 10_000;
/// Maximum number of roles of a user.
pub const USER_ROLES_MAX: u32 = 100;
/// Maximum number of permissions of a role.
pub const PERMISSIONS_MAX: u32 = 1_000;
/// Maximum size in bytes of the keys in the permissions of a role, so that they fit into a row.
pub const PERMISSIONS_SIZE_MAX: usize = 1 << 20;
/// Minimum cost that bcrypt defines.
const BCRYPT_COST_MIN: u32 = 4;
/// Maximum cost of a hash by bcrypt. etcd's default is 10. Each step doubles the time for which a login, right or wrong,
/// takes a processor.
pub(crate) const BCRYPT_COST_MAX: u32 = 14;
