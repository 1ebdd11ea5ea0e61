//! Users, roles and permissions, with the model of etcd: a role has permissions for ranges of keys, and a user
//! has roles.
//!
//! While authentication is off, every request is allowed. Programs with the cluster's key are always allowed to
//! do everything. One of them, the HTTP port, sends requests for others, and names the [`Caller`]. A user who is
//! connected with its own key can make requests only for itself.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Denial, KeyRange, KvError};

/// Name of the user that must exist before authentication is turned on, and of the role that may do everything.
pub const ROOT: &str = "root";
/// Maximum length of the name of a user or a role in bytes.
pub const NAME_SIZE_MAX: usize = 128;
/// Maximum length of a password in bytes.
pub const PASSWORD_SIZE_MAX: usize = 1_024;

/// Key of the entry in the metadata of a call that names the client for which it is made: empty for a client that
/// has no user, else the name of the user. Without an entry, the caller itself is the client, and may do everything.
pub const CALLER: u64 = 65;

/// Key of the entry in the metadata of a call with the address of that client, as `IP:PORT`. Without an entry, it
/// is the address of the caller.
pub const ADDRESS: u64 = 66;

/// Key of the entry in the metadata of a call with [`Login::since`] of that client, as 8 bytes in big-endian order.
pub const LOGIN: u64 = 67;

/// Client for which a request is made.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// Client with the cluster's key. It may do everything.
    #[default]
    Root,
    /// Client that has not said who it is. It may do everything while authentication is off.
    Anyone,
    /// User with this name.
    User(String),
}

impl Caller {
    /// Returns the name that a change of this client has in the history. A client with the cluster's key is [`ROOT`].
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Root => Some(ROOT),
            Self::Anyone => None,
            Self::User(name) => Some(name),
        }
    }

    /// Returns the entry for [`CALLER`], or `None` if there must be none.
    pub fn to_entry(&self) -> Option<Bytes> {
        match self {
            Self::Root => None,
            Self::Anyone => Some(Bytes::new()),
            Self::User(name) => Some(Bytes::copy_from_slice(name.as_bytes())),
        }
    }

    /// Returns the caller that an entry for [`CALLER`] names. A name that is no text belongs to no user.
    pub fn of_entry(entry: Option<&Bytes>) -> Self {
        match entry {
            None => Self::Root,
            Some(name) if name.is_empty() => Self::Anyone,
            Some(name) => Self::User(String::from_utf8_lossy(name).into_owned()),
        }
    }
}

/// Client as it has proven who it is. A name alone does not tell: the user may be removed, and the name given to
/// another one, while a stream or a request of the first is still open.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Login {
    /// Client.
    pub caller: Caller,
    /// Number of the change of users that had created the user, or last changed the password. `None` stands for every
    /// user of this name, as a certificate does.
    pub since: Option<u64>,
    /// A new password ends the login, as it must for a request that has just shown its token: the node that accepted the
    /// token may not have known the new password yet. A stream goes on. Calls over UDP do not carry this.
    pub ends_with_password: bool,
}

impl From<Caller> for Login {
    fn from(caller: Caller) -> Self {
        Self { caller, since: None, ends_with_password: false }
    }
}

impl Login {
    /// Returns the entries for [`CALLER`] and [`LOGIN`].
    pub fn to_entries(&self) -> impl Iterator<Item = (u64, Bytes)> + use<> {
        let caller = self.caller.to_entry().map(|caller| (CALLER, caller));
        let since = self.since.map(|since| (LOGIN, Bytes::copy_from_slice(&since.to_be_bytes())));
        caller.into_iter().chain(since)
    }

    /// Returns the login that the entries for [`CALLER`] and [`LOGIN`] name. A malformed number belongs to no user.
    pub fn of_entries(caller: Option<&Bytes>, since: Option<&Bytes>) -> Self {
        let number = |entry: &Bytes| entry[..].try_into().map_or(0, u64::from_be_bytes);
        Self { caller: Caller::of_entry(caller), since: since.map(number), ends_with_password: false }
    }
}

/// Permission for a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// Keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Requests that are allowed for them.
    #[serde(rename = "a")]
    pub access: Access,
}

/// Requests that a [`Permission`] allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Reads and watches.
    #[serde(rename = "r")]
    Read,
    /// Changes.
    #[serde(rename = "w")]
    Write,
    /// Both.
    #[serde(rename = "b")]
    ReadWrite,
}

impl Access {
    /// Returns the word of etcd for it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::ReadWrite => "readwrite",
        }
    }
}

/// Request for users or roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthQuestion {
    /// Is authentication on?
    #[serde(rename = "s")]
    Status,
    /// Roles of a user.
    #[serde(rename = "u")]
    User(String),
    /// Names of all users.
    #[serde(rename = "us")]
    Users,
    /// Permissions of a role.
    #[serde(rename = "r")]
    Role(String),
    /// Names of all roles.
    #[serde(rename = "rs")]
    Roles,
}

/// Answer to an [`AuthQuestion`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthAnswer {
    /// State of authentication.
    #[serde(rename = "s")]
    Status {
        /// Requests need a user.
        #[serde(rename = "e")]
        enabled: bool,
        /// Number of the last change of users, roles or this state.
        #[serde(rename = "r")]
        revision: u64,
    },
    /// Names of users or roles, in ascending order.
    #[serde(rename = "n")]
    Names(Vec<String>),
    /// Permissions of a role, in the order of their keys.
    #[serde(rename = "p")]
    Permissions(Vec<Permission>),
}

/// Request to change users or roles.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthChangeRequest {
    /// Cluster of the session.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Id of the session.
    #[serde(rename = "s")]
    pub session: u64,
    /// Number of the write in the session.
    #[serde(rename = "q")]
    pub sequence: u64,
    /// As in [`super::WriteRequest`].
    #[serde(rename = "f")]
    pub floor: u64,
    /// Change to make.
    #[serde(rename = "a")]
    pub change: AuthChange,
}

/// Change of users or roles.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthChange {
    /// Turns authentication on. The user [`ROOT`] must have the role of this name.
    #[serde(rename = "e")]
    Enable,
    /// Turns authentication off. Users and roles are kept, and all tokens end.
    #[serde(rename = "d")]
    Disable,
    /// Adds a user. One without a password needs a client certificate.
    #[serde(rename = "ua")]
    AddUser {
        /// Name of the user.
        #[serde(rename = "n")]
        name: String,
        /// Password of the user.
        #[serde(rename = "p")]
        password: Option<String>,
    },
    /// Removes a user.
    #[serde(rename = "ud")]
    DeleteUser(String),
    /// Changes a password. The tokens of the user end.
    #[serde(rename = "up")]
    ChangePassword {
        /// Name of the user.
        #[serde(rename = "n")]
        name: String,
        /// New password.
        #[serde(rename = "p")]
        password: String,
    },
    /// Registers the public key with which a user connects over UDP, in the place of an earlier one.
    #[serde(rename = "uk")]
    SetKey {
        /// Name of the user.
        #[serde(rename = "n")]
        name: String,
        /// X25519 key of 32 bytes.
        #[serde(rename = "k")]
        key: Bytes,
    },
    /// Gives a role to a user.
    #[serde(rename = "ug")]
    GrantRole {
        /// Name of the user.
        #[serde(rename = "n")]
        user: String,
        /// Name of the role.
        #[serde(rename = "r")]
        role: String,
    },
    /// Takes a role from a user.
    #[serde(rename = "ur")]
    RevokeRole {
        /// Name of the user.
        #[serde(rename = "n")]
        user: String,
        /// Name of the role.
        #[serde(rename = "r")]
        role: String,
    },
    /// Adds a role.
    #[serde(rename = "ra")]
    AddRole(String),
    /// Removes a role, also from its users.
    #[serde(rename = "rd")]
    DeleteRole(String),
    /// Gives a permission to a role. It takes the place of one for the same range.
    #[serde(rename = "rg")]
    GrantPermission {
        /// Name of the role.
        #[serde(rename = "r")]
        role: String,
        /// Permission.
        #[serde(rename = "p")]
        permission: Permission,
    },
    /// Takes the permission for a range from a role.
    #[serde(rename = "rr")]
    RevokePermission {
        /// Name of the role.
        #[serde(rename = "r")]
        role: String,
        /// Range of the permission.
        #[serde(rename = "k")]
        keys: KeyRange,
    },
}

impl AuthChange {
    /// Checks names, keys and passwords against their limits.
    ///
    /// # Errors
    /// [`KvError::Denied`] with a sentence that names the limit, or [`KvError::TooLarge`].
    pub fn check(&self) -> Result<(), KvError> {
        self.check_as()
    }

    /// As [`AuthChange::check`], for a caller whose errors tell an empty name from other refusals.
    ///
    /// # Errors
    /// As [`AuthChange::check`].
    pub fn check_as<E: From<KvError> + From<AuthError>>(&self) -> Result<(), E> {
        let check = |name: &str, missing: AuthError| match name.len() {
            0 => Err(E::from(missing)),
            size if size > NAME_SIZE_MAX => {
                let reason = format!("the name has {size} bytes, more than the limit of {NAME_SIZE_MAX}");
                Err(KvError::Denied { reason }.into())
            }
            _ => Ok(()),
        };
        let user = |name: &str| check(name, AuthError::UserEmpty);
        let role = |name: &str| check(name, AuthError::RoleEmpty);
        match self {
            Self::Enable | Self::Disable => Ok(()),
            Self::AddUser { name, password } => {
                user(name)?;
                Ok(password.as_deref().map_or(Ok(()), check_password)?)
            }
            Self::DeleteUser(name) => user(name),
            Self::ChangePassword { name, password } => {
                user(name).and_then(|()| Ok(check_password(password)?))
            }
            Self::SetKey { name, key } if key.len() == PUBLIC_KEY_SIZE => user(name),
            Self::SetKey { key, .. } => {
                let reason = format!("a public key has {PUBLIC_KEY_SIZE} bytes, not {}", key.len());
                Err(KvError::Denied { reason }.into())
            }
            Self::GrantRole { user: name, role: granted }
            | Self::RevokeRole { user: name, role: granted } => user(name).and_then(|()| role(granted)),
            Self::AddRole(name) | Self::DeleteRole(name) => role(name),
            Self::GrantPermission { role: name, permission } => {
                role(name).and_then(|()| Ok(permission.keys.check()?))
            }
            Self::RevokePermission { role: name, keys } => role(name).and_then(|()| Ok(keys.check()?)),
        }
    }
}

/// Size of the public key of a user in bytes.
const PUBLIC_KEY_SIZE: usize = 32;

fn check_password(password: &str) -> Result<(), KvError> {
    let size = password.len();
    if (1..=PASSWORD_SIZE_MAX).contains(&size) {
        return Ok(());
    }
    Err(KvError::Denied { reason: format!("a password has 1 to {PASSWORD_SIZE_MAX} bytes, not {size}") })
}

/// Settled change of users or roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthChanged {
    /// The change was made.
    #[serde(rename = "d")]
    Done {
        /// Revision of the store at the change. Later writes obey the new rights.
        #[serde(rename = "r")]
        revision: u64,
    },
    /// The change was refused, and has no effect.
    #[serde(rename = "j")]
    Refused(AuthError),
}

/// Name and password of a user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// Name of the user.
    #[serde(rename = "n")]
    pub name: String,
    /// Password of the user.
    #[serde(rename = "p")]
    pub password: String,
}

/// Token of a user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthToken {
    /// Visible ASCII characters.
    #[serde(rename = "t")]
    pub token: String,
}

/// Reason why a user or a change of users is refused. The texts are those of etcd, which programs compare. They are
/// part of the protocol: a [`KvError::Denied`] begins with one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", self.text())]
pub enum AuthError {
    /// Authentication cannot be on without the user [`ROOT`].
    #[serde(rename = "nu")]
    RootUserMissing,
    /// Authentication cannot be on unless this user has the role [`ROOT`].
    #[serde(rename = "nr")]
    RootRoleMissing,
    /// There is a user with this name.
    #[serde(rename = "ux")]
    UserExists,
    /// The request has no user, or an empty name.
    #[serde(rename = "ue")]
    UserEmpty,
    /// There is no user with this name.
    #[serde(rename = "un")]
    UserNotFound,
    /// There is a role with this name.
    #[serde(rename = "rx")]
    RoleExists,
    /// There is no role with this name.
    #[serde(rename = "rn")]
    RoleNotFound,
    /// The name of the role is empty.
    #[serde(rename = "re")]
    RoleEmpty,
    /// The name or the password is wrong.
    #[serde(rename = "af")]
    Failed,
    /// The user may not do this.
    #[serde(rename = "pd")]
    PermissionDenied,
    /// The user does not have this role.
    #[serde(rename = "rg")]
    RoleNotGranted,
    /// The role does not have this permission.
    #[serde(rename = "pg")]
    PermissionNotGranted,
    /// Authentication is off.
    #[serde(rename = "ne")]
    NotEnabled,
    /// The token is wrong or has expired.
    #[serde(rename = "it")]
    InvalidToken,
    /// The change would leave nobody who may change users while authentication is on.
    #[serde(rename = "im")]
    InvalidManagement,
    /// The store has as many users, roles or permissions as it can have.
    #[serde(rename = "l")]
    Limit,
}

impl AuthError {
    pub(super) const ALL: [Self; 16] = [
        Self::RootUserMissing,
        Self::RootRoleMissing,
        Self::UserExists,
        Self::UserEmpty,
        Self::UserNotFound,
        Self::RoleExists,
        Self::RoleNotFound,
        Self::RoleEmpty,
        Self::Failed,
        Self::PermissionDenied,
        Self::RoleNotGranted,
        Self::PermissionNotGranted,
        Self::NotEnabled,
        Self::InvalidToken,
        Self::InvalidManagement,
        Self::Limit,
    ];

    /// Returns the text of etcd, without the prefix `etcdserver: `.
    pub fn text(self) -> &'static str {
        match self {
            Self::RootUserMissing => "root user does not exist",
            Self::RootRoleMissing => "root user does not have root role",
            Self::UserExists => "user name already exists",
            Self::UserEmpty => "user name is empty",
            Self::UserNotFound => "user name not found",
            Self::RoleExists => "role name already exists",
            Self::RoleNotFound => "role name not found",
            Self::RoleEmpty => "role name is empty",
            Self::Failed => "authentication failed, invalid user ID or password",
            Self::PermissionDenied => "permission denied",
            Self::RoleNotGranted => "role is not granted to the user",
            Self::PermissionNotGranted => "permission is not granted to the role",
            Self::NotEnabled => "authentication is not enabled",
            Self::InvalidToken => "invalid auth token",
            Self::InvalidManagement => "invalid auth management",
            Self::Limit => {
                "the limit is 10000 users, 10000 roles, 1000 roles of a user, and 1000 permissions of a role"
            }
        }
    }

    /// Returns the error of a request, with details for people.
    pub fn because(self, details: impl fmt::Display) -> KvError {
        KvError::Denied { reason: format!("{}: {details}", self.text()) }
    }
}

impl From<AuthError> for KvError {
    fn from(error: AuthError) -> Self {
        Self::Denied { reason: error.text().to_owned() }
    }
}

impl KvError {
    /// Returns the reason if the request was refused because of its user, or of a rule for users and roles.
    pub fn auth_error(&self) -> Option<AuthError> {
        let Denial::Auth { error, .. } = Denial::of(self)? else { return None };
        Some(error)
    }
}

/// Shows no password.
impl fmt::Debug for AuthChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Enable => "Enable",
            Self::Disable => "Disable",
            Self::AddUser { .. } => "AddUser",
            Self::DeleteUser(_) => "DeleteUser",
            Self::ChangePassword { .. } => "ChangePassword",
            Self::SetKey { .. } => "SetKey",
            Self::GrantRole { .. } => "GrantRole",
            Self::RevokeRole { .. } => "RevokeRole",
            Self::AddRole(_) => "AddRole",
            Self::DeleteRole(_) => "DeleteRole",
            Self::GrantPermission { .. } => "GrantPermission",
            Self::RevokePermission { .. } => "RevokePermission",
        })
    }
}

impl fmt::Debug for AuthChangeRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthChangeRequest").field("change", &self.change).finish_non_exhaustive()
    }
}

/// Shows no password.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Shows no token.
impl fmt::Debug for AuthToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthToken")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different versions write and read these texts.
    #[test]
    fn a_refusal_names_its_reason_in_the_words_of_etcd() {
        for error in AuthError::ALL {
            assert_eq!(KvError::from(error).auth_error(), Some(error));
            assert_eq!(error.because("`a` may not read `b`").auth_error(), Some(error));
        }
        let other = |reason: &str| KvError::Denied { reason: reason.to_owned() }.auth_error();
        assert_eq!((other("permission denied for ever"), other("role")), (None, None));
        assert_eq!(KvError::NoQuorum.auth_error(), None);
    }

    #[test]
    fn a_caller_survives_the_wire() {
        for caller in [Caller::Root, Caller::Anyone, Caller::User("alice".to_owned())] {
            assert_eq!(Caller::of_entry(caller.to_entry().as_ref()), caller);
        }
    }

    #[test]
    fn names_and_passwords_have_limits() {
        let add = |name: &str, password: Option<usize>| {
            let password = password.map(|size| "p".repeat(size));
            AuthChange::AddUser { name: name.to_owned(), password }.check()
        };
        assert_eq!(add(&"n".repeat(NAME_SIZE_MAX), Some(PASSWORD_SIZE_MAX)), Ok(()));
        assert_eq!(add("n", None), Ok(()));
        assert_eq!(add("", None), Err(AuthError::UserEmpty.into()));
        assert_eq!(AuthChange::AddRole(String::new()).check(), Err(AuthError::RoleEmpty.into()));
        for (name, password, text) in [
            ("n".repeat(NAME_SIZE_MAX + 1), None, "the name has 129 bytes, more than the limit of 128"),
            ("n".to_owned(), Some(0), "a password has 1 to 1024 bytes, not 0"),
            ("n".to_owned(), Some(1_025), "a password has 1 to 1024 bytes, not 1025"),
        ] {
            let Err(KvError::Denied { reason }) = add(&name, password) else { panic!("{text}") };
            assert_eq!(reason, text);
        }
    }
}
