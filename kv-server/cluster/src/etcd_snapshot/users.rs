//! Users and roles of a snapshot file, as the commands that add them to an empty store.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Read, Seek};

use bytes::Bytes;
use kv_client_protocol::api::{Access, KeyRange, NAME_SIZE_MAX, Permission, ROOT};
use kv_etcd_file::{Reader, Role, User};
use kv_server_machine::auth::{
    AuthCommand, COUNT_MAX, PERMISSIONS_MAX, PERMISSIONS_SIZE_MAX, Password, USER_ROLES_MAX,
};
use rpc_core::runtime::Runtime;

use super::{password, permission};

/// Users, roles and the setting of authentication in a snapshot of etcd, as far as this store can keep them.
#[derive(Default)]
pub struct EtcdUsers {
    commands: Vec<AuthCommand>,
    is_on: bool,
    roles: BTreeSet<String>,
    user_count: usize,
    /// Number of passwords whose hashes etcd cannot check.
    own_password_count: usize,
    public_keys: BTreeSet<Vec<u8>>,
    /// The user `root` was added with the role `root`.
    has_root: bool,
}

/// Receiver of what is left out: a sentence, and the name of the user or role.
type LeftOut<'a> = dyn FnMut(&'static str, &[u8]) + 'a;

impl EtcdUsers {
    /// Reads them. Calls `left_out` for everything that this store cannot keep.
    ///
    /// # Errors
    /// Fails if the file is damaged or cannot be read.
    pub fn read(reader: &mut Reader<impl Read + Seek>, left_out: &mut LeftOut<'_>) -> io::Result<Self> {
        let mut users = Self { is_on: reader.has_auth()?, ..Self::default() };
        reader.roles(&mut |role| {
            users.add_role(role, left_out);
            Ok(())
        })?;
        // The user `root` comes first, so that no limit can leave it out.
        for is_root in [true, false] {
            reader.users(&mut |user| {
                if (user.name == ROOT.as_bytes()) == is_root {
                    users.add_user(user, left_out);
                }
                Ok(())
            })?;
        }
        users.checked()
    }

    /// As [`EtcdUsers::read`], for users and roles that were read before.
    pub(crate) fn of(
        is_on: bool,
        roles: Vec<Role>,
        mut users: Vec<User>,
        left_out: &mut LeftOut<'_>,
    ) -> io::Result<Self> {
        let mut all = Self { is_on, ..Self::default() };
        for role in roles {
            all.add_role(role, left_out);
        }
        users.sort_by_key(|user| user.name != ROOT.as_bytes());
        for user in users {
            all.add_user(user, left_out);
        }
        all.checked()
    }

    fn checked(self) -> io::Result<Self> {
        if self.is_on && !self.has_root {
            // etcd does not let this happen.
            let what = "it is damaged: authentication is on, but there is no user root with the role root";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(self)
    }

    /// Returns whether requests need a user.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns the number of users.
    pub fn user_count(&self) -> usize {
        self.user_count
    }

    /// Returns the number of roles.
    pub fn role_count(&self) -> usize {
        self.roles.len()
    }

    /// Returns the number of passwords that this store can check, and etcd cannot.
    pub fn own_password_count(&self) -> usize {
        self.own_password_count
    }

    /// Returns the commands. None of them is refused by an empty store.
    pub(crate) fn into_commands(mut self, runtime: &Runtime) -> Vec<AuthCommand> {
        if self.is_on {
            let mut secret = vec![0; SECRET_SIZE];
            runtime.fill_random(&mut secret);
            self.commands.push(AuthCommand::Enable(secret.into()));
        }
        self.commands
    }

    /// Returns bytes that are equal for equal users and roles, whatever their passwords are.
    ///
    /// # Errors
    /// Fails if they cannot be encoded.
    pub fn fingerprint(&self) -> io::Result<Bytes> {
        // Each member of etcd 3.4 hashes a password with a salt of its own, and those hashes outlast an upgrade.
        let without_password = |command: &AuthCommand| match command {
            AuthCommand::AddUser(name, _) => AuthCommand::AddUser(name.clone(), None),
            other => other.clone(),
        };
        let commands: Vec<AuthCommand> = self.commands.iter().map(without_password).collect();
        rpc_core::rpc::codec::encode(&(self.is_on, commands)).map_err(io::Error::other)
    }

    fn add_role(&mut self, role: Role, left_out: &mut LeftOut<'_>) {
        let Some(name) = name_of(&role.name) else {
            return left_out(
                "a role is left out, because its name is not text of up to 128 bytes",
                &role.name,
            );
        };
        if self.roles.len() == COUNT_MAX as usize {
            return left_out("a role is left out, because there are more than 10,000", &role.name);
        }
        // A role of etcd can have several permissions for one range, and a role of this store only one.
        let mut ranges = BTreeMap::<(Bytes, Option<Bytes>), Access>::new();
        for permission in role.permissions {
            let Some(Permission { keys, access }) = permission::decode(permission) else {
                left_out("a role loses a permission for no keys, or for keys of more than 4 KiB", &role.name);
                continue;
            };
            let known = ranges.entry((keys.from, keys.to)).or_insert(access);
            if *known != access {
                *known = Access::ReadWrite;
            }
        }
        self.commands.push(AuthCommand::AddRole(name.clone()));
        let mut size = 0;
        for (count, ((from, to), access)) in ranges.into_iter().enumerate() {
            size += from.len() + to.as_ref().map_or(0, Bytes::len);
            if count == PERMISSIONS_MAX as usize || size > PERMISSIONS_SIZE_MAX {
                left_out("a role loses its permissions beyond 1,000, or beyond 1 MiB of keys", &role.name);
                break;
            }
            let permission = Permission { keys: KeyRange { from, to }, access };
            self.commands.push(AuthCommand::GrantPermission(name.clone(), permission));
        }
        self.roles.insert(name);
    }

    fn add_user(&mut self, user: User, left_out: &mut LeftOut<'_>) {
        let Some(name) = name_of(&user.name) else {
            return left_out(
                "a user is left out, because its name is not text of up to 128 bytes",
                &user.name,
            );
        };
        if self.user_count == COUNT_MAX as usize {
            return left_out("a user is left out, because there are more than 10,000", &user.name);
        }
        self.user_count += 1;
        let password = self.password_of(&user, left_out);
        self.commands.push(AuthCommand::AddUser(name.clone(), password));

        let roles = self.roles_of(&user, left_out);
        self.has_root |= name == ROOT && roles.iter().any(|role| role == ROOT);
        for role in roles {
            self.commands.push(AuthCommand::GrantRole(name.clone(), role));
        }

        if user.public_key.len() == PUBLIC_KEY_SIZE && self.public_keys.insert(user.public_key.clone()) {
            self.commands.push(AuthCommand::SetKey(name, user.public_key.into()));
        } else if !user.public_key.is_empty() {
            left_out("a user loses its public key, which is not valid or not its own", &user.name);
        }
    }

    fn password_of(&mut self, user: &User, left_out: &mut LeftOut<'_>) -> Option<Password> {
        if user.password.is_empty() || user.options.is_some_and(|options| options.no_password) {
            return None;
        }
        let password = password::decode(&user.password);
        match &password {
            Some(password) => self.own_password_count += usize::from(password.as_bcrypt().is_none()),
            None => {
                left_out("a user needs a new password, because its hash is unknown or too costly", &user.name)
            }
        }
        password
    }

    fn roles_of(&self, user: &User, left_out: &mut LeftOut<'_>) -> Vec<String> {
        let mut roles = Vec::new();
        for role in &user.roles {
            match name_of(role) {
                // It needs no row, and comes first so that the limit does not remove it.
                Some(role) if role == ROOT => roles.insert(0, role),
                Some(role) if self.roles.contains(&role) => roles.push(role),
                _ => left_out("a user loses a role that is left out or does not exist", &user.name),
            }
            if roles.len() > USER_ROLES_MAX as usize {
                roles.pop();
                left_out("a user loses a role, because it has more than 100", &user.name);
            }
        }
        roles
    }
}

/// Returns the name of a user or a role, if this store can have it.
fn name_of(name: &[u8]) -> Option<String> {
    let name = str::from_utf8(name).ok()?;
    (1..=NAME_SIZE_MAX).contains(&name.len()).then(|| name.to_owned())
}

/// Shows no hashes.
impl fmt::Debug for EtcdUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdUsers").field("is_on", &self.is_on).finish_non_exhaustive()
    }
}

/// Size of the secret that signs tokens, in bytes.
const SECRET_SIZE: usize = 32;
/// Size of the public key of a user in bytes.
const PUBLIC_KEY_SIZE: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_with_other_salts_have_the_same_users() {
        let fingerprint = |name: &str, salt: char| {
            let mut user = User::default();
            user.name = name.into();
            user.password = format!("$2a$04${salt}{}", ".".repeat(52)).into();
            let mut left_out = |what: &'static str, _: &[u8]| panic!("{what}");
            EtcdUsers::of(false, Vec::new(), vec![user], &mut left_out).unwrap().fingerprint().unwrap()
        };
        assert_eq!(fingerprint("app", 'a'), fingerprint("app", 'b'));
        assert_ne!(fingerprint("app", 'a'), fingerprint("other", 'a'));
    }
}
