//! Revisions with more changes than an answer may have.
//!
//! A node refuses a watch at such a revision as compacted. The client then asks for the revision in parts,
//! and that request is refused only if changes are really missing.

use std::mem;

use crate::api::{At, Change, ChangesReply, ChangesRequest, KvClient, KvError, PartRequest};
use crate::client::Client;
use crate::outcome::Refusal;
use crate::request::retry::Kind;

/// Parts that a watch has received so far. They outlast a call that fails or is dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct LargeRevision {
    changes: Vec<Change>,
    next: Option<PartRequest>,
}

impl LargeRevision {
    /// Returns the answer to `request`, which a node has refused.
    pub(crate) async fn read(
        &mut self,
        client: &Client,
        request: &ChangesRequest,
        refusal: Refusal,
    ) -> Result<ChangesReply, Refusal> {
        if !matches!(refusal, Refusal::Node(KvError::Compacted { .. })) {
            return Err(refusal);
        }
        let ChangesRequest { keys, after, previous, .. } = request.clone();
        let next = self.next.get_or_insert(PartRequest { keys, after, offset: 0, previous });
        loop {
            let ask = |node: &KvClient| node.changes_part(next.clone());
            let part = client.ask(Kind::Question, ask).await?;
            self.changes.extend(part.changes);
            if part.offset == 0 {
                let Self { changes, .. } = mem::take(self);
                return Ok(ChangesReply { changes, revision: part.revision, cluster: part.cluster });
            }
            next.after = At { cluster: Some(part.cluster), revision: part.revision };
            next.offset = part.offset;
        }
    }

    /// Forgets the parts, because the watch has got past their revision in another way.
    pub(crate) fn forget(&mut self) {
        *self = Self::default();
    }
}
