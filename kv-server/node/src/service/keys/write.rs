//! The pipeline of a client's write, for every kind of write and every API: admit, identify, prepare, propose, complete.
//!
//! An error before the proposal means that this attempt has no effect. From the proposal on, only the log decides.

use kv_client_protocol::api::Login;
use rpc_core::runtime::Instant;

use super::limits::Space;
use super::prepare::Proposed;
use crate::service::Service;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::{Origin, WriteId, WriteIdSource};
use crate::service::admit::requests::Answer;
use crate::types::Error;

/// Kind of write: all that the pipeline cannot do in the same way for each of them.
pub(crate) trait Write: Send + Sync {
    /// Result of the proposal, with whatever the answer needs of the request.
    type Outcome: Send;
    /// Answer to the client.
    type Reply: Send;

    /// Returns the operation whose rights and limits the admission checks.
    fn operation(&self) -> Operation<'_>;

    /// Returns the changes for which space is reserved.
    fn proposed(&self) -> Proposed<'_>;

    /// Proposes the write, and waits until it is applied.
    fn propose(self, context: &WriteContext<'_>)
    -> impl Future<Output = Result<Self::Outcome, Error>> + Send;

    /// Makes the answer to a write that the log has settled. It may read the history, but holds no reservation.
    fn reply(
        outcome: Self::Outcome,
        context: &WriteContext<'_>,
    ) -> impl Future<Output = Result<Self::Reply, Error>> + Send;

    /// Returns the parts of an answer for the metrics and the audit log.
    fn summarize(reply: &Self::Reply) -> Answer<'_>;
}

/// One attempt of a write that is admitted.
pub(crate) struct WriteContext<'a> {
    pub(in crate::service) space: Space<'a>,
    pub(in crate::service) id: WriteId,
    pub(in crate::service) sender: Login,
    pub(in crate::service) deadline: Instant,
}

impl Service {
    /// Performs one attempt of a write.
    pub(crate) async fn write_for<W: Write>(
        &self,
        origin: Origin<'_>,
        ids: &dyn WriteIdSource,
        write: W,
    ) -> Result<W::Reply, Error> {
        let admitted = self.admit(origin, write.operation()).await?;
        let context = WriteContext {
            space: self.space(admitted.running),
            id: ids.id()?,
            sender: admitted.access.login.clone(),
            deadline: admitted.deadline,
        };
        let owned = self.keys.owners.check_request(&admitted, context.id.session).await;
        let work = async {
            owned?;
            let reservation = context.space.prepare(context.id, write.proposed(), context.deadline).await?;
            let outcome = write.propose(&context).await;
            reservation.complete(&outcome);
            W::reply(outcome?, &context).await
        };
        admitted.serve_as(work, W::summarize).await
    }
}
