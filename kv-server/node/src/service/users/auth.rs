//! Users and roles: requests for them, changes, and the passwords and tokens of users.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{
    AuthAnswer, AuthChange, AuthChanged, AuthError, AuthQuestion, AuthToken, Credentials, KeyRange, KvError,
    NAME_SIZE_MAX, PASSWORD_SIZE_MAX, Permission,
};
use kv_server_machine::auth::{AuthCommand, Settings, User};
use kv_server_machine::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use kv_server_machine::{auth, standby};
use raft_node::command::{Record, Verdict};
use raft_node::machine::VersionsRead;
use raft_node::outcome::{Consistency, Read};
use rpc_core::runtime::{Instant, Runtime};

use super::passwords::Checked;
use super::tokens::Signer;
use super::{Logins, UsersState, passwords};
use crate::replica::{proposal, refusal};
use crate::service::Running;
use crate::service::admit::operation::Operation;
use crate::service::admit::requests::Answer;
use crate::service::admit::{access, requests};
use crate::service::keys::prepare::Proposed;
use crate::service::keys::write::{Write, WriteContext};
use crate::types::Error;

/// Change of users or roles, as a write of a session.
pub(crate) struct ChangeAuth<'a> {
    pub(crate) users: &'a UsersState,
    pub(crate) change: AuthChange,
}

impl Write for ChangeAuth<'_> {
    type Outcome = Record;
    type Reply = AuthChanged;

    fn operation(&self) -> Operation<'_> {
        Operation::AuthChange(&self.change)
    }

    fn proposed(&self) -> Proposed<'_> {
        Proposed::NoKeys
    }

    async fn propose(self, context: &WriteContext<'_>) -> Result<Record, Error> {
        let WriteContext { space, id, ref sender, deadline } = *context;
        let attempt = proposal::Attempt::new(id, &without_password(&self.change))?;
        let command =
            TransactionCommand::Auth(self.users.command(space.runtime, self.change, deadline).await?);
        Ok(proposal::commit(&space.running.node, attempt, command, sender, deadline).await?)
    }

    async fn reply(record: Record, _: &WriteContext<'_>) -> Result<AuthChanged, Error> {
        changed(&record)
    }

    fn summarize(changed: &AuthChanged) -> Answer<'_> {
        requests::changed(changed)
    }
}

impl Logins<'_> {
    /// Returns a token for a user whose password is right.
    pub(crate) async fn log_in(
        &self,
        running: &Running,
        credentials: Credentials,
        address: IpAddr,
        deadline: Instant,
    ) -> Result<AuthToken, Error> {
        // No user has such a name or password, and they must not stay in memory.
        if credentials.name.len() > NAME_SIZE_MAX || credentials.password.len() > PASSWORD_SIZE_MAX {
            return Err(AuthError::Failed.into());
        }
        let read_by = deadline.min(self.runtime.now() + READ_TIME_MAX);
        // Operators need a snapshot and the status most when there is no quorum. A token for an outdated password gives
        // nothing else, because every node that has the new one refuses it.
        let is_alone = !running.node.hears_leader() && running.requires_users();
        if !is_alone {
            access::catch_up(&running.node, read_by).await?;
        }
        let (settings, user) = read_user(running, &credentials.name)?;
        let signer = Signer::new(&settings, running.cluster()?).ok_or(AuthError::NotEnabled)?;
        let stored = user.as_ref().and_then(|user| user.password.as_ref());
        let checked =
            self.users.passwords.check(self.runtime, &credentials, address, stored, deadline).await?;
        let Credentials { name, password } = credentials;
        // Of many logins at once, only those that have computed the hash replace it.
        let needs_rehash = checked == Checked::Right
            && !is_alone
            && running.node.look(|rows, _| standby::role(rows).is_none())
            && stored.is_some_and(|stored| passwords::needs_rehash(&password, stored));
        let failure = || if is_alone { Error::from(KvError::NoQuorum) } else { AuthError::Failed.into() };
        let user = user.filter(|_| checked != Checked::Wrong).ok_or_else(failure)?;
        let token = signer.token(&name, user.since, self.users.token_ttl.end_s(self.runtime.wall_ms()));
        if needs_rehash && let Err(error) = self.rehash(running, name, user.since, password, deadline).await {
            // A later login tries again.
            tracing::debug!(%error, "the imported hash of a password was not replaced");
        }
        Ok(AuthToken { token })
    }

    /// Replaces the imported hash of a password that was right for a user at [`User::since`].
    async fn rehash(
        &self,
        running: &Running,
        name: String,
        since: u64,
        password: String,
        deadline: Instant,
    ) -> Result<(), KvError> {
        let password = self.users.passwords.store(self.runtime, password, deadline).await?;
        let command = TransactionCommand::Auth(AuthCommand::Rehash { name, since, password }).encode();
        let command = command.map_err(|error| KvError::Disk { reason: error.to_string() })?;
        proposal::settled(running.node.submit(command, deadline).await, &running.node).map(drop)
    }
}

impl UsersState {
    /// Converts a change from the protocol's type to that of the log, which has hashes instead of passwords.
    async fn command(
        &self,
        runtime: &Runtime,
        change: AuthChange,
        deadline: Instant,
    ) -> Result<AuthCommand, KvError> {
        let store = |password| self.passwords.store(runtime, password, deadline);
        Ok(match change {
            AuthChange::Enable => {
                let mut secret = vec![0; SECRET_SIZE];
                runtime.fill_random(&mut secret);
                AuthCommand::Enable(secret.into())
            }
            AuthChange::Disable => AuthCommand::Disable,
            AuthChange::AddUser { name, password: None } => AuthCommand::AddUser(name, None),
            AuthChange::AddUser { name, password: Some(password) } => {
                AuthCommand::AddUser(name, Some(store(password).await?))
            }
            AuthChange::DeleteUser(name) => AuthCommand::DeleteUser(name),
            AuthChange::ChangePassword { name, password } => {
                AuthCommand::NewPassword(name, store(password).await?)
            }
            AuthChange::SetKey { name, key } => AuthCommand::SetKey(name, key),
            AuthChange::GrantRole { user, role } => AuthCommand::GrantRole(user, role),
            AuthChange::RevokeRole { user, role } => AuthCommand::RevokeRole(user, role),
            AuthChange::AddRole(name) => AuthCommand::AddRole(name),
            AuthChange::DeleteRole(name) => AuthCommand::DeleteRole(name),
            AuthChange::GrantPermission { role, permission: Permission { keys, access } } => {
                AuthCommand::GrantPermission(role, Permission { keys: from_first(keys), access })
            }
            AuthChange::RevokePermission { role, keys } => {
                AuthCommand::RevokePermission(role, from_first(keys))
            }
        })
    }
}

impl Running {
    /// Returns the signer of tokens, or `None` while authentication is off.
    pub(crate) fn signer(&self) -> Option<Signer> {
        let settings = self.node.look(|rows, _| auth::settings(rows)).ok()?;
        Signer::new(&settings, self.cluster().ok()?)
    }
}

/// Returns a change for its digest, which is stored and would make a password quick to guess.
fn without_password(change: &AuthChange) -> AuthChange {
    let mut change = change.clone();
    if let AuthChange::AddUser { password: Some(password), .. }
    | AuthChange::ChangePassword { password, .. } = &mut change
    {
        password.clear();
    }
    change
}

fn read_user(running: &Running, name: &str) -> Result<(Settings, Option<User>), KvError> {
    let user = |rows: &dyn VersionsRead| Ok((auth::settings(rows)?, auth::user(rows, name)?));
    running.node.read_applied(user).map_err(|error| KvError::Disk { reason: error.to_string() })
}

pub(in crate::service) async fn answer(
    running: &Running,
    question: &AuthQuestion,
    deadline: Instant,
) -> Result<AuthAnswer, Error> {
    let find = |rows: &dyn VersionsRead| {
        Ok(match question {
            AuthQuestion::Status => {
                let (enabled, revision) = (auth::is_on(rows), auth::settings(rows)?.revision);
                Ok(AuthAnswer::Status { enabled, revision })
            }
            AuthQuestion::Users => Ok(AuthAnswer::Names(auth::users(rows)?)),
            AuthQuestion::Roles => Ok(AuthAnswer::Names(auth::roles(rows)?)),
            AuthQuestion::User(name) => {
                let user = auth::user(rows, name)?.ok_or(AuthError::UserNotFound);
                user.map(|user| AuthAnswer::Names(user.roles))
            }
            AuthQuestion::Role(name) => {
                let role = auth::role(rows, name)?.ok_or(AuthError::RoleNotFound);
                role.map(|role| AuthAnswer::Permissions(role.permissions))
            }
        })
    };
    let read = running.node.read_versions(Consistency::Linearizable, deadline, find).await;
    let Read { value, .. } = read.map_err(|error| refusal::of_read(error, &running.node))?;
    value.map_err(Into::into)
}

/// Returns a range as clients of etcd write it, who cannot name an empty key: from the least key on.
fn from_first(KeyRange { from, to }: KeyRange) -> KeyRange {
    KeyRange { from: from.max(Bytes::from_static(&[0])), to }
}

fn changed(record: &Record) -> Result<AuthChanged, Error> {
    match (record.verdict, TransactionAnswer::decode(&record.detail)) {
        (Verdict::Applied, Some(TransactionAnswer::AuthChanged(None))) => {
            Ok(AuthChanged::Done { revision: record.revision })
        }
        (Verdict::Applied, Some(TransactionAnswer::AuthChanged(Some(error)))) => {
            Ok(AuthChanged::Refused(error))
        }
        (Verdict::Applied, Some(TransactionAnswer::Refused(Rejection::Denied(error)))) => Err(error.into()),
        (Verdict::Applied, Some(TransactionAnswer::Refused(Rejection::Standby(standby)))) => {
            Err(proposal::too_late(standby))
        }
        // Nobody resolves a change while it is sent. Its answer is then the outcome.
        _ => Err(KvError::Unknown.into()),
    }
}

/// Size of the secret that signs tokens, in bytes.
const SECRET_SIZE: usize = 32;
/// Maximum time for which a login waits for a quorum. It may wait longer for its hash.
const READ_TIME_MAX: Duration = Duration::from_secs(5);
