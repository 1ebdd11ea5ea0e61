//! UDP port that takes no requests of clients (the setting `members_only`).
//!
//! Without a key, every client of that port is root. Unless the operator says otherwise, it therefore refuses such
//! clients as soon as anything else asks them for credentials.
//!
//! Nodes make some requests of clients themselves: they forward writes, replace lost members, and serve flows at their
//! HTTP port. All sockets of a node therefore carry a label in their client id. The label is no secret. It keeps client
//! programs from bypassing users and certificates, but only a key keeps out a program that poses as a member.
//!
//! The calls of `follow` exist only at this port, and the nodes of any other cluster have the label too. So without a
//! key, they are open only as far as the HTTP port is, and otherwise need the password of a user with the role root.

use kv_client_protocol::api::KvError;
use rpc_core::rpc::Ctx;
use rpc_core::security::Identity;

use super::AdmissionState;
use super::operation::Operation;
use super::origin::Origin;
use crate::service::Running;
use crate::types::Error;

/// Upper half of the client id of each socket of a node. A UDP port for members only also serves a standby.
pub const MEMBER_LABEL: u64 = u64::from_be_bytes(*b"kvmember");

/// Rule by which the UDP port refuses clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MembersOnly {
    /// It serves all that reach it.
    #[default]
    Never,
    /// It refuses those without a key while authentication is on, or if the HTTP port demands a certificate or a token.
    IfProtected,
    /// It refuses all.
    Always,
}

impl AdmissionState {
    /// Returns whether the UDP port refuses clients without a key, as far as this node knows.
    pub(crate) fn refuses_keyless(&self, running: Option<&Running>) -> bool {
        match self.members_only {
            MembersOnly::Never => false,
            MembersOnly::IfProtected => self.is_http_guarded || running.is_some_and(Running::requires_users),
            MembersOnly::Always => true,
        }
    }

    /// Returns whether a call has come to a port for members only, without any key.
    pub fn is_unproven(&self, ctx: &Ctx, running: &Running) -> bool {
        ctx.identity == Identity::None && self.refuses_keyless(Some(running))
    }

    /// Checks that the UDP port serves the sender of a call. A refusal names `http_url` as the alternative.
    pub(crate) fn check_sender(
        &self,
        ctx: &Ctx,
        running: Option<&Running>,
        http_url: Option<&String>,
    ) -> Result<(), KvError> {
        let is_implied = self.members_only == MembersOnly::IfProtected;
        let is_exempt = is_member(ctx) || is_implied && ctx.identity != Identity::None;
        if is_exempt || !self.refuses_keyless(running) {
            return Ok(());
        }

        let mut reason = match http_url {
            Some(url) => {
                format!("this UDP port is for members only: use etcdctl or another etcd client with {url}")
            }
            None => "this UDP port is for members only: use the HTTP port of another member".to_owned(),
        };
        if is_implied {
            reason += &format!(". Clients need credentials, and UDP has none without a key: {WAYS_OUT}");
        }
        Err(KvError::Denied { reason })
    }

    /// Returns whether this is a read of a client that the UDP port refuses once authentication is on.
    pub(super) fn is_keyless_read(origin: Origin<'_>, operation: &Operation<'_>) -> bool {
        let Origin::Call(ctx) = origin else { return false };
        operation.is_read() && ctx.identity == Identity::None && !is_member(ctx)
    }

    /// Checks that such a read may still be answered. It may have waited while authentication was turned on.
    pub(super) fn check_still_open(&self, running: &Running) -> Result<(), KvError> {
        if self.refuses_keyless(Some(running)) {
            let reason =
                format!("authentication is on now, so this UDP port is for members only: {WAYS_OUT}");
            return Err(KvError::Denied { reason });
        }
        Ok(())
    }

    /// Checks that the sender of a call is still served once it has turned authentication on.
    pub(super) fn check_enabler(&self, ctx: &Ctx) -> Result<(), KvError> {
        if self.members_only != MembersOnly::IfProtected || ctx.identity != Identity::None || is_member(ctx) {
            return Ok(());
        }
        let reason = format!(
            "authentication would lock this client out, because UDP has no credentials without a key: {WAYS_OUT}. \
             To use only the HTTP port from now on, run `etcdctl auth enable` there"
        );
        Err(KvError::Denied { reason })
    }

    /// Checks that an unproven call of `follow` may be made without a user.
    pub(super) fn check_anonymous_follow(&self, running: &Running) -> Result<(), Error> {
        if running.requires_users() {
            return Err(Error::denied(
                "`follow` needs a user with the role root: pass --login NAME for the cluster at --endpoints, and \
                 --user NAME for its source",
            ));
        }
        if self.is_http_guarded {
            return Err(Error::denied(
                "clients of this cluster need a certificate or a token, so `follow` needs the cluster's key: make one \
                 with `kv-server keygen`, and set KV_KEY_FILE for all members and for this command",
            ));
        }
        Ok(())
    }
}

fn is_member(ctx: &Ctx) -> bool {
    // The key of a user proves that its holder is no member, whatever it claims.
    ctx.client_id >> 64 == u128::from(MEMBER_LABEL) && !matches!(ctx.identity, Identity::Node(_))
}

/// Advice for a client that [`MembersOnly::IfProtected`] keeps out.
const WAYS_OUT: &str = "give the nodes and their clients a --key-file (kv-server keygen), or start the nodes with \
                        --members-only=false, which makes every UDP client root";
