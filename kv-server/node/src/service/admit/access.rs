//! Rights of a request that was made for a client without the cluster's key.
//!
//! They are checked before the request is served. A read keeps them until it is answered, so that its answer obeys
//! the rights at the revision that it shows, and one that waits for changes ends soon after it has lost them. A write
//! is checked once more when it is applied.
//!
//! A node may not have applied the latest change of rights. So it catches up before it denies a request, and before it
//! serves one that nothing else would check again.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{
    AuthChange, Branch, CALLER, Caller, CommitReply, Consistency, KeyRange, KvError, LOGIN, Login,
    Operation as Step, OperationResult, ReadRequest, Transaction, WriteOp, WriteReply,
};
use kv_server_machine::rights::Needs;
use kv_server_machine::{KvMachine, auth, rights};
use raft_node::machine::VersionsRead;
use raft_node::{Node, outcome};
use rpc_core::peer::{Peer, PeerInfo};
use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;
use rpc_core::security::{Identity, PublicKey};
use tokio::sync::Notify;

use super::operation::{Confirmation, Operation};
use crate::replica::{readiness, refusal};
use crate::service::{Running, Service};
use crate::types::Error;

/// Client of a request, and the rights that the request needs.
pub(crate) struct Access {
    pub(crate) login: Login,
    needs: Needs,
    /// The rights are needed until the request is answered.
    is_kept: bool,
    /// The answer shows the state at the time of the answer.
    is_read: bool,
    /// The client is a user who is connected with its own key.
    is_direct: bool,
    /// The rights count only while the node hears a leader.
    needs_leader: bool,
}

impl Access {
    pub(crate) fn new(
        login: Login,
        is_direct: bool,
        operation: &Operation<'_>,
        node: &Node<KvMachine>,
    ) -> Self {
        let is_root = login.caller == Caller::Root;
        let is_kept = !is_root && operation.is_read();
        // Only requests that wait may see that their client becomes limited. Writes are checked when they are applied.
        let is_checked = is_kept || !is_root && node.look(|rows, _| rights::is_limited(rows, &login.caller));
        let needs = match operation {
            _ if !is_checked => Needs::Nothing,
            // A client without a login may read all keys or none, so the most frequent request need not list them.
            Operation::ReadTxn(_) if login.caller == Caller::Anyone => Needs::Root,
            _ => operation.needs(is_direct, node.level()),
        };
        // A fault may be the reason why there is no leader, and the user who has set it must be able to heal it.
        let needs_leader =
            needs != Needs::Nothing && !matches!(operation, Operation::OwnSnapshot | Operation::Faults);
        Self { needs, login, is_kept, is_read: operation.is_read(), is_direct, needs_leader }
    }

    /// Returns the user who is connected with its own key, if the client is one.
    pub(crate) fn direct_user(&self) -> Option<&str> {
        self.login.caller.name().filter(|_| self.is_direct)
    }

    /// Checks the rights in the state that this node has applied.
    ///
    /// # Errors
    /// [`Error::Auth`] with the reason. [`KvError::NoQuorum`] if the node has had no leader for a second: the
    /// rights may have changed since.
    pub(crate) fn check(&self, node: &Node<KvMachine>) -> Result<(), Error> {
        if self.login.caller == Caller::Root {
            return Ok(());
        }
        let (is_limited, checked) = node.look(|rows, _| {
            (rights::is_limited(rows, &self.login.caller), rights::check(rows, &self.login, &self.needs))
        });
        checked.map_err(Error::disk)??;
        // The user was deleted after its key was looked up. That must not lift its limits.
        if self.is_direct && !is_limited {
            return Err(Error::denied("the key belongs to no user"));
        }
        if is_limited && self.needs_leader && !node.hears_leader() {
            return Err(KvError::NoQuorum.into());
        }
        Ok(())
    }

    /// Returns whether the result of [`Access::check`] can be used even if the node is behind.
    pub(crate) fn is_final(&self, checked: &Result<(), Error>, operation: &Operation<'_>) -> bool {
        match checked {
            Ok(()) => self.login.caller == Caller::Root || operation.confirmation() == Confirmation::None,
            Err(error) => error.auth().is_none(),
        }
    }

    /// Checks the rights again once the node has caught up.
    ///
    /// # Errors
    /// As [`Access::check`] and [`catch_up`].
    pub(crate) async fn confirm(
        self,
        node: &Node<KvMachine>,
        operation: &Operation<'_>,
        deadline: Instant,
    ) -> Result<Self, Error> {
        if operation.confirmation() != Confirmation::IfLed {
            catch_up(node, deadline).await?;
        } else if node.hears_leader() {
            // If the leader was lost just now, the state of this node decides.
            let _ = catch_up(node, deadline).await;
        }
        let access = Self::new(self.login, self.is_direct, operation, node);
        access.check(node)?;
        Ok(access)
    }

    /// Catches up before a linearizable read of an earlier revision. Its keys do not need that, but its rights do.
    ///
    /// # Errors
    /// As [`catch_up`].
    pub(crate) async fn confirm_read(
        &self,
        node: &Node<KvMachine>,
        request: &ReadRequest,
        deadline: Instant,
    ) -> Result<(), KvError> {
        if self.is_kept && request.at.is_some() && request.consistency == Consistency::Linearizable {
            Box::pin(catch_up(node, deadline)).await?;
        }
        Ok(())
    }

    /// Performs a request, and ends it if the rights that it must keep are taken away.
    pub(crate) fn guard<T>(
        &self,
        node: &Node<KvMachine>,
        changed: &Notify,
        mut work: impl Future<Output = Result<T, impl Into<Error>>> + Unpin,
    ) -> impl Future<Output = Result<T, Error>> {
        // This is compiled for each method, and `select!` makes several times as much code.
        let mut lost = None;
        poll_fn(move |cx| match Pin::new(&mut work).poll(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
            Poll::Ready(Ok(answer)) => {
                // The node may have failed while the request waited.
                if self.is_read {
                    readiness::check_data(node)?;
                }
                if self.is_kept {
                    self.check(node)?;
                }
                Poll::Ready(Ok(answer))
            }
            Poll::Pending if self.is_kept => {
                lost.get_or_insert_with(|| Box::pin(self.lost(node, changed))).as_mut().poll(cx).map(Err)
            }
            Poll::Pending => Poll::Pending,
        })
    }

    /// Waits until the rights are taken away.
    async fn lost(&self, node: &Node<KvMachine>, changed: &Notify) -> Error {
        loop {
            // Created before the check, so that no later change is missed.
            let changed = changed.notified();
            if let Err(error) = self.check(node) {
                return error;
            }
            changed.await;
        }
    }
}

/// Waits until the node has applied all changes that were answered before.
///
/// # Errors
/// Fails if no quorum confirms that in time. Clients retry all of these errors.
pub(crate) async fn catch_up(node: &Node<KvMachine>, deadline: Instant) -> Result<(), KvError> {
    let read = node.read_versions(outcome::Consistency::Linearizable, deadline, |_| Ok(())).await;
    read.map(drop).map_err(|error| refusal::of_read(error, node))
}

impl super::AdmissionState {
    /// Checks that a change does not lift the limits of a certificate. While authentication is off, only its user's key upholds them.
    pub(super) fn check_limits_stay(
        &self,
        running: &Running,
        operation: &Operation<'_>,
    ) -> Result<(), KvError> {
        let name = match operation {
            Operation::AuthChange(AuthChange::DeleteUser(name)) => name,
            Operation::AuthChange(AuthChange::SetKey { name, key }) if key.is_empty() => name,
            _ => return Ok(()),
        };
        let may_have_certificate = self.is_http_guarded;
        if may_have_certificate && !running.requires_users() && running.limits(&Caller::User(name.clone())) {
            let reason = "authentication is off, so a certificate with this user's name would get all rights: run \
                          `kv-client auth enable` first, or revoke the user's roles instead";
            return Err(KvError::Denied { reason: reason.to_owned() });
        }
        Ok(())
    }
}

impl Running {
    /// Returns whether requests need a user, as far as this node knows.
    pub fn requires_users(&self) -> bool {
        auth::is_on_by(self.node.mark())
    }

    /// Returns whether the rights of a client are checked, as far as this node knows.
    pub(crate) fn limits(&self, caller: &Caller) -> bool {
        self.node.look(|rows, _| rights::is_limited(rows, caller))
    }

    /// Returns whether a user has this public key. A node without the cluster's data asks later.
    pub fn knows_key(&self, key: &PublicKey) -> bool {
        !self.node.has_data() || self.has_user_with(key)
    }

    /// Returns whether a user has this key, in the state that this node has applied.
    pub fn has_user_with(&self, key: &PublicKey) -> bool {
        // Damage of the row stops the node when it is read for a request.
        self.node.look(|rows, _| matches!(auth::user_with_key(rows, &key.0), Ok(Some(_))))
    }
}

/// Returns the client for which a program with the cluster's key makes a call.
pub(super) fn login_of(ctx: &Ctx) -> Login {
    let entry = |key: u64| ctx.meta.as_ref().and_then(|meta| meta.extra.get(&key));
    Login::of_entries(entry(CALLER), entry(LOGIN))
}

/// Returns the login of the user with this public key.
pub(super) fn login_with_key(rows: &dyn VersionsRead, key: &PublicKey) -> io::Result<Option<Login>> {
    let Some(name) = auth::user_with_key(rows, &key.0)? else { return Ok(None) };
    let since = rights::since_of(rows, &name)?;
    Ok(Some(Login { since, ..Caller::User(name).into() }))
}

/// Removes from the outcome of a write whether a key existed that the user may not read. A delete tells it.
pub(crate) fn hide_written(
    node: &Node<KvMachine>,
    login: &Login,
    put: Option<&Bytes>,
    reply: &mut WriteReply,
) {
    if let (Caller::User(_), Some(key), WriteReply::Committed { existed, .. }) = (&login.caller, put, reply) {
        *existed = *existed && node.look(|rows, _| may_read(rows, login, key));
    }
}

/// As [`hide_written`], for the outcome of a transaction.
pub(crate) fn hide_committed(
    node: &Node<KvMachine>,
    login: &Login,
    transaction: &Transaction,
    reply: &mut CommitReply,
) {
    if let CommitReply::Committed(performed) = reply {
        node.look(|rows, _| hide_in(rows, login, transaction, &mut performed.branch));
    }
}

fn hide_in(rows: &dyn VersionsRead, login: &Login, transaction: &Transaction, branch: &mut Branch) {
    let steps = if branch.held { Some(&transaction.then) } else { transaction.otherwise.as_ref() };
    for (step, result) in steps.into_iter().flatten().zip(&mut branch.results) {
        match (step, result) {
            (Step::Put { key, .. }, OperationResult::Put { existed }) => {
                *existed = *existed && may_read(rows, login, key);
            }
            (Step::Nested(nested), OperationResult::Nested(branch)) => {
                hide_in(rows, login, nested, branch);
            }
            _ => {}
        }
    }
}

/// Returns whether a client may read a key, and so learn whether it exists.
fn may_read(rows: &dyn VersionsRead, login: &Login, key: &Bytes) -> bool {
    may_read_range(rows, login, KeyRange::of_key(key.clone()))
}

/// Returns whether a client may read all keys of a range.
pub(crate) fn may_read_range(rows: &dyn VersionsRead, login: &Login, keys: KeyRange) -> bool {
    matches!(rights::check(rows, login, &Needs::read(keys)), Ok(Ok(())))
}

/// Returns the key of a write whose answer tells whether the key existed, if it is not a delete.
pub(crate) fn put_key(op: &WriteOp) -> Option<Bytes> {
    match op {
        WriteOp::Put { key, .. } => Some(key.clone()),
        // The condition of a compare-and-set, and of the transactions of this kind, needs the right to read.
        WriteOp::Delete { .. } | WriteOp::Cas { .. } | WriteOp::Txn(_) => None,
    }
}

/// Notifies requests of changes of users and roles, and closes the connections of keys that belong to no user any
/// more, until the node stops. It also drives the tick of the hook.
pub(crate) async fn tell_changes(service: Arc<Service>, node: Node<KvMachine>, peer: Peer) {
    let runtime = &service.runtime;
    let changed = &service.admission.auth_changed;
    let mut was_on = false;
    let mut told = None;
    while runtime.timeout(INTERVAL, node.stopped()).await.is_err() {
        if let Some(running) = service.running() {
            Arc::clone(&running.hook).tick();
        }
        let revision = |rows: &dyn VersionsRead| auth::settings(rows).map(|settings| settings.revision);
        // The node notices a failed disk by itself.
        let (is_on, revision) = node.look(|rows, _| (auth::is_on(rows), revision(rows).unwrap_or_default()));
        if is_on && !was_on && (!peer.security().is_encrypted() || peer.security().accepts_plain()) {
            warn_of_open_port(service.admission.refuses_keyless(service.running()));
        }
        was_on = is_on;
        let present = Some((is_on, revision, runtime.wall_ms() / REMINDER_MS));
        if present != told && node.has_data() {
            told = present;
            changed.notify_waiters();
            for PeerInfo { address, identity, .. } in peer.peers() {
                if let Identity::Node(key) = identity
                    && node.look(|rows, _| matches!(auth::user_with_key(rows, &key.0), Ok(None)))
                {
                    peer.disconnect(address, "the key belongs to no user any more");
                }
            }
        }
    }
}

fn warn_of_open_port(is_for_members: bool) {
    if is_for_members {
        tracing::warn!(
            "authentication is on, but the members have no key: a program that reaches this node over UDP and poses as \
             a member can read and change all keys. Let only members reach that port, or give them a key"
        );
    } else {
        tracing::warn!(
            "authentication is on, but UDP stays open: with members_only set to false and no key file, every client \
             that reaches this node over UDP is root"
        );
    }
}

/// Time between two looks at the number of changes. Open requests must end within a second after they have lost
/// their rights.
const INTERVAL: Duration = Duration::from_millis(250);
/// Time between two notifications without a change. Open streams then extend their tokens, without a timer for each.
const REMINDER_MS: u64 = 600_000;
/// Maximum time for which a request waits until its node has caught up. Its client then asks another node.
pub(crate) const CONFIRM_TIME_MAX: Duration = Duration::from_secs(1);
