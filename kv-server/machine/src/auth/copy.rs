//! All rows of users and roles at once, for a cluster that keeps a copy of those of another one.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use raft_node::machine::RowsRead;
use serde::Serialize;

use super::{AuthCommand, Role, Settings, User, damaged, named, row_of_key, row_of_user};
use crate::{CLASS_AUTH, CLASS_ROLE, CLASS_USER_KEY, FORMAT, decode, encode_as};

/// Rows by their keys.
#[derive(Default, PartialEq, Eq)]
pub struct AccessRows(BTreeMap<Bytes, Bytes>);

impl AccessRows {
    /// Reads all rows.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn read(rows: &(impl RowsRead + ?Sized)) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        rows.scan(&[CLASS_AUTH], Some(&[CLASS_USER_KEY + 1]), &mut |key, value| {
            // The row may share the memory of a whole block of the disk.
            all.insert(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Self(all))
    }

    /// Takes the rows that another cluster has sent. Those of other kinds are left out.
    pub fn from_list(rows: Vec<(Bytes, Bytes)>) -> Self {
        Self(rows.into_iter().filter(|(key, _)| super::has_row(key)).collect())
    }

    /// Returns the keys and values of the rows.
    pub fn into_list(self) -> Vec<(Bytes, Bytes)> {
        self.0.into_iter().collect()
    }

    /// Returns the rows that the commands of an import make. The tokens that these rows have allowed stay valid, unless
    /// their user has another password. Open streams outlast that too.
    ///
    /// # Errors
    /// Fails if one of these rows is damaged.
    pub fn after_import(&self, commands: Vec<AuthCommand>) -> io::Result<Self> {
        let before: Settings = self.get(&[CLASS_AUTH])?.unwrap_or_default();
        let mut settings = Settings { revision: before.revision, ..Settings::default() };
        let mut users = BTreeMap::new();
        let mut roles: BTreeMap<String, Role> = BTreeMap::new();
        let mut after = Self::default();
        for command in commands {
            match command {
                AuthCommand::Enable(secret) if before.secret.is_empty() => settings.secret = secret,
                AuthCommand::Enable(_) => settings.secret = before.secret.clone(),
                AuthCommand::AddRole(name) => drop(roles.insert(name, Role::default())),
                AuthCommand::GrantPermission(name, permission) => {
                    roles.entry(name).or_default().permissions.push(permission);
                }
                AuthCommand::AddUser(name, password) => {
                    let (since, first_since) = match self.get::<User>(&row_of_user(&name))? {
                        Some(known) if known.password == password => (known.since, known.first_since),
                        // It may even be the same password: each member of etcd 3.4 hashes it with its own salt.
                        Some(known) => (before.revision + 1, known.first_since.or(Some(known.since))),
                        None => (before.revision + 1, None),
                    };
                    let user = User { password, since, roles: Vec::new(), key: Bytes::new(), first_since };
                    users.insert(name, user);
                }
                AuthCommand::GrantRole(name, role) => {
                    let roles = &mut users.get_mut(&name).ok_or_else(damaged)?.roles;
                    if let Err(position) = roles.binary_search(&role) {
                        roles.insert(position, role);
                    }
                }
                AuthCommand::SetKey(name, key) => {
                    after.0.insert(row_of_key(&key), Bytes::copy_from_slice(name.as_bytes()));
                    users.get_mut(&name).ok_or_else(damaged)?.key = key;
                }
                other => unreachable!("an import only adds, unlike {other:?}"),
            }
        }
        for (name, user) in &users {
            after.set(row_of_user(name), user)?;
        }
        for (name, role) in &roles {
            after.set(named(CLASS_ROLE, name), role)?;
        }
        settings.users = users.len() as u32;
        settings.roles = roles.len() as u32;
        if settings != Settings::default() {
            after.set(Bytes::from_static(&[CLASS_AUTH]), &settings)?;
        }
        if after != *self {
            settings.revision += 1;
            after.set(Bytes::from_static(&[CLASS_AUTH]), &settings)?;
        }
        Ok(after)
    }

    /// Returns the changes that turn these rows into `wanted`. The settings come last: open requests check their rights
    /// again when those change.
    pub fn changes_to(&self, wanted: &Self) -> Vec<(Bytes, Option<Bytes>)> {
        let removed = self.0.keys().filter(|key| !wanted.0.contains_key(*key)).map(|key| (key.clone(), None));
        let set = wanted.0.iter().filter(|(key, value)| self.0.get(*key) != Some(value));
        let mut changes: Vec<_> =
            removed.chain(set.map(|(key, value)| (key.clone(), Some(value.clone())))).collect();
        changes.sort_by_key(|(key, _)| key[..] == [CLASS_AUTH]);
        changes
    }

    fn get<T: serde::de::DeserializeOwned>(&self, key: &[u8]) -> io::Result<Option<T>> {
        self.0.get(key).map(|row| decode(row).ok_or_else(damaged)).transpose()
    }

    fn set(&mut self, key: Bytes, value: &impl Serialize) -> io::Result<()> {
        self.0.insert(key, encode_as(FORMAT, value, 0).map_err(io::Error::other)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Password;
    use super::*;

    fn with_alice(rows: &AccessRows, hash: &'static str) -> (AccessRows, User) {
        let password =
            Password { salt: Bytes::new(), hash: hash.into(), memory_kib: 0, passes: 0, is_bcrypt: true };
        let rows = rows.after_import(vec![AuthCommand::AddUser("alice".to_owned(), Some(password))]).unwrap();
        let alice = rows.get(&row_of_user("alice")).unwrap().unwrap();
        (rows, alice)
    }

    #[test]
    fn a_new_password_ends_tokens_and_only_a_removal_ends_streams() {
        let (rows, first) = with_alice(&AccessRows::default(), "one");
        let (rows, changed) = with_alice(&rows, "two");
        assert!(changed.since > first.since && changed.has_login(first.since));
        let (same_rows, _) = with_alice(&rows, "two");
        assert!(same_rows == rows);

        let (_, again) = with_alice(&rows.after_import(Vec::new()).unwrap(), "two");
        assert!(!again.has_login(first.since) && !again.has_login(changed.since));
    }
}
