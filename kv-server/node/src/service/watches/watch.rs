//! Watches over UDP: calls that return the next changes of keys, or wait for one.

mod poll;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{
    At, Change, ChangesReply, ChangesRequest, KeyRange, KvError, PartReply, PartRequest,
};

pub(super) use self::poll::{Found, IfLarge, LongPoll};
use super::Watches;
use super::subscriptions::{Changed, Hub, Subscriber};
use crate::service::admit::admitted::Admitted;
use crate::service::admit::labels::Sender;
use crate::service::admit::origin::Origin;
use crate::service::keys::read::reach;
use crate::types::watch::Position;
use crate::types::{Error, RequestContext};

impl<'a> Watches<'a> {
    /// Returns the next changes without waiting, from an offset within a revision.
    pub(crate) async fn serve_part(
        self,
        origin: Origin<'_>,
        admitted: Admitted<'_>,
        request: PartRequest,
    ) -> Result<PartReply, KvError> {
        let PartRequest { keys, after, offset, previous } = request;
        let request = ChangesRequest { keys, after, wait_ms: 0, previous };
        let mut poll = self.long_poll(origin, &admitted, &request);
        poll.from.offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let work = async move {
            // Another node has answered with the first part, and this one may not have the revision yet.
            let revision = after.revision.saturating_add(u64::from(offset > 0));
            let Found { changes, next } = poll.changes(At { revision, ..after }, IfLarge::Divide).await?;
            let (revision, offset) = (next.revision_before(), next.offset as u64);
            Ok::<_, Error>(PartReply { changes, revision, offset, cluster: poll.watches.running.lineage()? })
        };
        admitted.serve(work).await
    }

    /// Returns the changes after a revision, or waits for one.
    pub(crate) async fn serve_changes(
        self,
        origin: Origin<'_>,
        mut admitted: Admitted<'_>,
        request: ChangesRequest,
    ) -> Result<ChangesReply, Error> {
        // A watch mostly waits, and their number has its own limit.
        drop(admitted.permit.take());
        let poll = self.long_poll(origin, &admitted, &request);
        let after = request.after;
        drop(request);
        let work = async move {
            let Found { changes, next } = poll.changes(after, IfLarge::Refuse).await?;
            Ok::<_, Error>(ChangesReply {
                changes,
                revision: next.revision_before(),
                cluster: poll.watches.running.lineage()?,
            })
        };
        admitted.serve(work).await
    }

    pub(super) fn long_poll(
        self,
        origin: Origin<'_>,
        admitted: &Admitted<'_>,
        request: &ChangesRequest,
    ) -> LongPoll<'a> {
        let KeyRange { from, to } = &request.keys;
        let wait = Duration::from_millis(request.wait_ms.into());
        LongPoll {
            watches: self,
            client: self.running.client(origin, &admitted.access.login),
            sender: admitted.arrival.sender,
            // The keys of the request keep the memory of the whole received datagram.
            keys: KeyRange {
                from: Bytes::copy_from_slice(from),
                to: to.as_deref().map(Bytes::copy_from_slice),
            },
            from: Position::after(request.after.revision),
            previous: request.previous,
            end: admitted.deadline.min(self.runtime.now() + wait),
            deadline: admitted.deadline,
        }
    }

    /// Returns a stream without watches for a client of the HTTP server.
    pub(crate) fn subscriber(self, context: &RequestContext) -> Subscriber {
        let origin = Origin::Local { context, deadline: self.runtime.now() };
        let client = self.running.client(origin, &context.login);
        let sender = Sender::new(Some(&context.login), origin.client_address());
        Subscriber::new(Arc::clone(self.hub()), client, sender, context.login.clone())
    }

    pub(super) fn hub(self) -> &'a Arc<Hub> {
        self.state.hub.get_or_init(|| {
            Arc::new(Hub::new(
                self.running.node.clone(),
                self.workers.clone(),
                Arc::clone(&self.admission.queues),
            ))
        })
    }
}

impl LongPoll<'_> {
    /// Returns the next changes with their values, once the node has applied `needed`.
    async fn changes(&self, needed: At, if_large: IfLarge) -> Result<Found<Change>, Error> {
        reach(self.watches.running, needed, self.deadline).await?;
        self.answer(if_large, Changed::read).await
    }
}
