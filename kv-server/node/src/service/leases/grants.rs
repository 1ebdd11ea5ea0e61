//! Leases that clients of etcd's API are granted. They may live longer than those of the store's own API, and have
//! any id.

use kv_client::api::{CommitRequest, TTL_MS_MAX, Transaction};
use kv_port::{Commit, Error, Grant};

use crate::machine::levels::LEVEL_BULK;
use crate::service::Service;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::{Named, Origin, WriteId};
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
        let Commit { transaction, terms, .. } = grant.into();
        // Admission checks the limits of the store's own API. The state machine takes any time to live.
        let checked = Transaction { grant_ms: Some(grant.ttl_ms.min(TTL_MS_MAX)), ..transaction.clone() };
        let admitted = self.admit(origin, Operation::Commit(&checked, terms.as_ref())).await?;
        let WriteId { cluster, session, sequence, floor } = name.id()?;
        let request = CommitRequest { cluster, session, sequence, floor, transaction };
        let (running, deadline) = (admitted.running, admitted.deadline);
        let login = admitted.access.login.clone();
        let work = async {
            if grant.id < 0 {
                self.require_level(running, LEVEL_BULK, deadline).await?;
            }
            write::commit(self, running, request, (terms, false), &login, deadline).await
        };
        admitted.serve_as(work, results::committed).await
    }
}
