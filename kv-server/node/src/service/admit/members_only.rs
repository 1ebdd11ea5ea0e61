//! UDP port that takes no requests of clients (the setting `members_only`).
//!
//! Nodes make some requests of clients themselves: they forward writes, replace lost members, and serve flows at their
//! HTTP port. All sockets of a node therefore carry a label in their client id. The label is no secret. It keeps client
//! programs from bypassing users and certificates, but only a key keeps out a program that poses as a member.
//!
//! The calls of `follow` exist only at this port, and the nodes of any other cluster have the label too. So without a
//! key, they are open only as far as the HTTP port is, and otherwise need the password of a user with the role root.

use kv_client_protocol::api::KvError;
use kv_port::Error;
use rpc_core::rpc::Ctx;
use rpc_core::security::Identity;

use super::AdmissionState;
use crate::follow::cluster::MEMBER_LABEL;
use crate::service::Running;

impl AdmissionState {
    /// Refuses the requests of clients over UDP from now on.
    pub(crate) fn serve_members_only(&self) {
        // This may be called twice.
        let _ = self.members_only.set(());
    }

    /// Notes that the HTTP port demands a certificate or a token.
    pub(crate) fn tell_port_guarded(&self) {
        // This may be called twice.
        let _ = self.guarded_port.set(());
    }

    /// Returns whether a call has come to a port for members only, without any key.
    pub(crate) fn is_unproven(&self, ctx: &Ctx) -> bool {
        self.members_only.get().is_some() && !matches!(ctx.identity, Identity::SharedKey | Identity::Node(_))
    }

    /// Checks that the UDP port serves the sender of a call. A refusal names `http_url` as the alternative.
    pub(crate) fn check_sender(&self, ctx: &Ctx, http_url: Option<&String>) -> Result<(), KvError> {
        // The key of a user proves that its holder is no member, whatever it claims.
        let is_member =
            ctx.client_id >> 64 == u128::from(MEMBER_LABEL) && !matches!(ctx.identity, Identity::Node(_));
        if self.members_only.get().is_none() || is_member {
            return Ok(());
        }
        let reason = match http_url {
            Some(url) => {
                format!("this UDP port is for members only: use etcdctl or another etcd client with {url}")
            }
            None => "this UDP port is for members only: use the HTTP port of another member".to_owned(),
        };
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
        if self.guarded_port.get().is_some() {
            return Err(Error::denied(
                "clients of this cluster need a certificate or a token, so `follow` needs the cluster's key: make one \
                 with `kv-server keygen`, and set KV_KEY_FILE for all members and for this command",
            ));
        }
        Ok(())
    }
}
