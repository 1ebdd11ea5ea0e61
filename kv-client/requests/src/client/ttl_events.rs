//! Questions about past changes: which were expiries, and which have removed a time to live.

use crate::api::{Change, ChangeId, KvClient, TTL_EVENTS_MAX, TtlEvent, TtlEventsRequest};
use crate::client::Client;
use crate::outcome::Refusal;
use crate::request::retry::Kind;

impl Client {
    /// Returns whether a change removed its key because the key's lease expired. A delete or a revoked lease gives
    /// false. For a removal, this takes one request.
    ///
    /// Returns `None` if the cluster cannot tell, because the change has left its history.
    ///
    /// # Errors
    /// Fails if no node answered in time.
    pub async fn has_expired(&self, change: &Change) -> Result<Option<bool>, Refusal> {
        if change.item.is_some() {
            return Ok(Some(false));
        }
        let removal = ChangeId { key: change.key.clone(), revision: change.revision };
        let events = self.ttl_events(None, &[removal]).await?;
        Ok(events.first().and_then(|event| event.is_expiry()))
    }

    /// Returns one event for each change, in their order.
    ///
    /// # Errors
    /// Fails if no node answered in time. The call can be repeated.
    pub async fn ttl_events(
        &self,
        cluster: Option<u128>,
        changes: &[ChangeId],
    ) -> Result<Vec<TtlEvent>, Refusal> {
        let mut events = Vec::with_capacity(changes.len());
        for part in changes.chunks(TTL_EVENTS_MAX) {
            let request = TtlEventsRequest { cluster, changes: part.to_vec() };
            match self.ask(Kind::Question, |node: &KvClient| node.ttl_events(request.clone())).await {
                Ok(reply) if reply.events.len() == part.len() => events.extend(reply.events),
                Err(refusal) if !refusal.is_final() => return Err(refusal),
                // The answer is malformed, or the node will never give one.
                Ok(_) | Err(_) => break,
            }
        }
        events.resize(changes.len(), TtlEvent::Unknown);
        Ok(events)
    }
}
