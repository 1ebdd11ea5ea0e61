//! Leases that clients of etcd's API are granted. They may live longer than those of the store's own API, and have
//! any id.

use kv_client_protocol::api::{TTL_MS_MAX, Transaction};
use kv_port::{Commit, Error, Grant};

use crate::machine::levels::LEVEL_BULK;
use crate::service::Service;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::{Named, Origin};
use crate::service::keys::results::{self, Settled};
use crate::service::keys::write;

impl Service {
    /// Grants a lease, in one attempt.
    pub(crate) async fn grant_for(
        &self,
        origin: Origin<'_>,
        name: &dyn Named,
        grant: Grant,
    ) -> Result<Settled, Error> {
        let commit = Commit::from(grant);
        // Admission checks the limits of the store's own API. The state machine takes any time to live.
        let checked =
            Transaction { grant_ms: Some(grant.ttl_ms.min(TTL_MS_MAX)), ..commit.transaction.clone() };
        let admitted = self.admit(origin, Operation::Commit(&checked, commit.terms.as_ref())).await?;
        let id = name.id()?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let login = admitted.access.login.clone();
        let work = async {
            if grant.id < 0 {
                running.require_level(&self.runtime, LEVEL_BULK, deadline).await?;
            }
            write::commit(self.space(running), id, commit, &login, deadline).await
        };
        admitted.serve_as(work, results::committed).await
    }
}
