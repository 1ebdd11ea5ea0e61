//! UDP port that takes no requests of clients (the setting `members_only`).
//!
//! Nodes make some requests of clients themselves: they forward writes, replace lost members, and serve flows at their
//! HTTP port. All sockets of a node therefore carry a label in their client id. The label is no secret. It keeps client
//! programs from bypassing users and certificates, but only a key keeps out a program that poses as a member.

use kv_client::api::KvError;
use rpc_core::rpc::Ctx;
use rpc_core::security::Identity;

use super::Service;
use crate::follow::cluster::MEMBER_LABEL;

impl Service {
    /// Refuses the requests of clients over UDP from now on.
    pub(crate) fn serve_members_only(&self) {
        // This may be called twice.
        let _ = self.members_only.set(());
    }

    /// Checks that the UDP port serves the sender of a call.
    pub(super) fn check_sender(&self, ctx: &Ctx) -> Result<(), KvError> {
        // The key of a user proves that its holder is no member, whatever it claims.
        let is_member =
            ctx.client_id >> 64 == u128::from(MEMBER_LABEL) && !matches!(ctx.identity, Identity::Node(_));
        if self.members_only.get().is_none() || is_member {
            return Ok(());
        }
        let reason = match self.http_url.get() {
            Some(url) => {
                format!("this UDP port is for members only: use etcdctl or another etcd client with {url}")
            }
            None => "this UDP port is for members only: use the HTTP port of another member".to_owned(),
        };
        Err(KvError::Denied { reason })
    }
}
