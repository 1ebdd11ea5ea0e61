//! Logins of the clients of the HTTP port: from a token to its user, and the end of that user.

use std::io;
use std::time::Duration;

use kv_client_protocol::api::{AuthError, Caller, KvError, Login};
use kv_client_requests::Token;
use kv_server_machine::rights::Needs;
use kv_server_machine::{auth, rights, token_ends};
use raft_node::machine::VersionsRead;

use super::Logins;
use super::tokens::{self, Claim, Signer, TokenTtl};
use crate::replica::readiness;
use crate::service::Running;
use crate::service::admit::access;
use crate::types::Error;

/// Meaning of a token in one state.
enum Meaning {
    /// Authentication is off.
    NotNeeded,
    Invalid,
    Valid {
        claim: Claim,
        /// Its use must extend it.
        is_due: bool,
    },
}

impl Logins<'_> {
    /// Returns the signer of tokens, or `None` while authentication is off.
    fn signer(&self) -> Option<Signer> {
        self.running.get()?.signer()
    }

    /// Returns the client of a request with this token, which is empty if the request has none. The token counts as
    /// used.
    ///
    /// # Errors
    /// [`Error::Auth`] if a user is needed, and the token is not valid. Other errors say that this node cannot tell
    /// now.
    pub(crate) async fn identify(&self, token: &str) -> Result<Login, Error> {
        if let Some(login) = self.known_login(token) {
            return Ok(login);
        }
        let running = self.running.wait().await;
        // Without a leader, waiting would only hide from an operator that the command lacks its user.
        if !(token.is_empty() && running.node.has_data() && !running.node.hears_leader()) {
            self.catch_up().await?;
        }
        self.identify_locally(running, token)
    }

    /// As [`Logins::identify`], without waiting. Returns `None` if the node must catch up to tell: it may not know the
    /// token yet, or that authentication was turned on or off.
    pub(crate) fn known_login(&self, token: &str) -> Option<Login> {
        let running = self.running.get()?;
        if token.is_empty() && !running.node.look(|rows, _| auth::is_on(rows)) {
            return Some(Caller::Anyone.into());
        }
        let login = self.identify_locally(running, token).ok()?;
        (login.caller != Caller::Anyone || !tokens::is_well_formed(token)).then_some(login)
    }

    /// Returns the name of a write of unknown outcome as its client gets it. That of a user has a proof that the write
    /// is the user's, because no other user may settle it.
    pub(crate) fn write_name(&self, caller: &Caller, token: &Token) -> String {
        let proof = match caller {
            Caller::User(name) => self.signer().map(|signer| signer.prove(name, token)),
            Caller::Root | Caller::Anyone => None,
        };
        proof.map_or_else(|| token.to_string(), |proof| format!("{token}.{proof}"))
    }

    /// Returns the token in the output of [`Logins::write_name`].
    ///
    /// # Errors
    /// [`Error::NoToken`] if it is none, and [`Error::Auth`] if the write belongs to another user.
    pub(crate) fn own_write(&self, caller: &Caller, name: &str) -> Result<Token, Error> {
        let (token, proof) = name.split_once('.').unwrap_or((name, ""));
        let write = token.parse().map_err(Error::NoToken)?;
        // While authentication is off, a proof has no meaning.
        let Some(signer) = self.signer() else { return Ok(write) };
        match caller {
            Caller::Root => Ok(write),
            Caller::Anyone => Err(AuthError::UserEmpty.into()),
            Caller::User(user) if signer.is_proof(user, &write, proof) => Ok(write),
            Caller::User(user) => Err(Error::denied(format!("this write is not one of `{user}`"))),
        }
    }

    /// Waits until this node knows all changes of users that were answered before.
    ///
    /// # Errors
    /// As [`access::catch_up`].
    pub(crate) async fn catch_up(&self) -> Result<(), KvError> {
        let running = self.running.wait().await;
        access::catch_up(&running.node, self.runtime.now() + CATCH_UP_TIME_MAX).await
    }

    /// As [`Logins::catch_up`], but fails at once if the node has no leader, and soon if it loses it.
    pub(crate) async fn catch_up_if_led(&self) -> Result<(), Error> {
        let node = &self.running.wait().await.node;
        if !readiness::has_serving_level(node) {
            // A new cluster has no state to fall back on, so its first election is awaited.
            let deadline = self.runtime.now() + CATCH_UP_TIME_MAX;
            let _ = node.wait_for(|_| readiness::has_serving_level(node), deadline).await;
        }
        if !node.hears_leader() {
            return Err(KvError::NoQuorum.into());
        }
        Ok(access::catch_up(node, self.runtime.now() + access::CONFIRM_TIME_MAX).await?)
    }

    /// Checks that a token would be accepted for a new request, as far as this node knows.
    pub(crate) fn check_token(&self, token: &str) -> Result<(), Error> {
        self.identify_locally(self.running.get().ok_or(KvError::NoQuorum)?, token).map(drop)
    }

    /// As [`Logins::identify`], in the state that this node has applied.
    fn identify_locally(&self, running: &Running, token: &str) -> Result<Login, Error> {
        // Before the look, which holds a lock.
        let cluster = running.node.cluster();
        let wall_ms = self.runtime.wall_ms();
        let ttl = self.users.token_ttl;
        let meaning = running.node.look(|rows, _| meaning(rows, cluster, token, ttl, wall_ms));
        match meaning.map_err(Error::disk)? {
            Meaning::NotNeeded => Ok(Caller::Anyone.into()),
            Meaning::Invalid if token.is_empty() => Err(AuthError::UserEmpty.into()),
            Meaning::Invalid => Err(AuthError::InvalidToken.into()),
            Meaning::Valid { claim, is_due } => {
                if is_due {
                    self.users.extensions.add(self.runtime, &running.node, claim.id.clone(), ttl);
                }
                Ok(Login { since: Some(claim.since), ..Caller::User(claim.id.user).into() })
            }
        }
    }

    /// Checks that the user of a login still exists, as far as this node knows.
    ///
    /// # Errors
    /// [`Error::Auth`] if it was removed, even if another user has its name now.
    pub(crate) fn check_login(&self, login: &Login) -> Result<(), Error> {
        let running = self.running.get().ok_or(KvError::NoQuorum)?;
        let checked = running.node.look(|rows, _| rights::check(rows, login, &Needs::Keys(Vec::new())));
        Ok(checked.map_err(Error::disk)??)
    }

    /// Waits until the user of an open stream is removed, and returns the reason for the client. Until then, the token of
    /// the stream counts as used.
    pub(crate) async fn user_removed(&self, login: &Login, token: Option<&str>) -> Error {
        let running = self.running.wait().await;
        loop {
            // Created before the check, so that no later change is missed.
            let changed = self.auth_changed.notified();
            if let Err(error) = self.check_login(login) {
                return error;
            }
            if let Some(token) = token {
                // The stream goes on even if the token has ended with a new password.
                let _ = self.identify_locally(running, token);
            }
            changed.await;
        }
    }
}

fn meaning(
    rows: &dyn VersionsRead,
    cluster: Option<u128>,
    token: &str,
    ttl: TokenTtl,
    wall_ms: u64,
) -> io::Result<Meaning> {
    if !auth::is_on(rows) {
        return Ok(Meaning::NotNeeded);
    }
    let settings = auth::settings(rows)?;
    let signer = cluster.and_then(|cluster| Signer::new(&settings, cluster));
    let Some(claim) = signer.and_then(|signer| signer.verify(token)) else { return Ok(Meaning::Invalid) };
    if rights::since_of(rows, &claim.id.user)? != Some(claim.since) {
        return Ok(Meaning::Invalid);
    }
    // A new token has no row.
    let mut end_s = claim.id.first_end_s;
    if ttl.is_due(end_s, wall_ms) {
        end_s = token_ends::end_s(rows, &claim.id)?;
    }
    if wall_ms / 1_000 >= end_s {
        return Ok(Meaning::Invalid);
    }
    Ok(Meaning::Valid { claim, is_due: ttl.is_due(end_s, wall_ms) })
}

/// Maximum time for which a client of the HTTP server waits until the node has caught up. It is enough for an election.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
