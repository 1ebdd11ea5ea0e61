//! Reads large ranges of keys with little memory.

use std::vec;

use super::record::Keys;
use super::store::Store;
use crate::Client;
use crate::Refusal;
use crate::api::{At, Consistency, Item, KeyRange, PAGE_KEYS_MAX, ReadReply, ReadRequest, Wanted};

/// Keys of a range at one revision, read page by page.
pub(crate) struct Scan {
    client: Client,
    /// Request for the next page.
    next: Option<ReadRequest>,
    page: vec::IntoIter<Item>,
    at: At,
}

impl Scan {
    /// Reads the first page, of the present state or the one `at` a revision.
    pub(crate) async fn new(
        client: &Client,
        keys: KeyRange,
        what: Wanted,
        at: Option<At>,
    ) -> Result<Self, Refusal> {
        let request =
            ReadRequest { keys, at, limit: PAGE_KEYS_MAX, what, consistency: Consistency::Linearizable };
        let page = client.read(request.clone()).await?;
        let next = request.next(&page);
        let ReadReply { items, revision, cluster, .. } = page;
        let at = At { cluster: Some(cluster), revision };
        Ok(Self { client: client.clone(), next, page: items.into_iter(), at })
    }

    /// Returns the revision of the state.
    pub(crate) fn at(&self) -> At {
        self.at
    }

    /// Returns the next key.
    pub(crate) async fn next(&mut self) -> Result<Option<Item>, Refusal> {
        loop {
            if let Some(item) = self.page.next() {
                return Ok(Some(item));
            }
            let Some(request) = &self.next else { return Ok(None) };
            let page = self.client.read(request.clone()).await?;
            self.next = request.next(&page);
            self.page = page.items.into_iter();
        }
    }
}

/// Flows that have not ended, in the order of their ids, each with its claim if it has one. All are of one
/// revision.
pub(crate) struct ClaimedFlows {
    keys: Keys,
    flows: Scan,
    claims: Scan,
    /// First claim that belongs to no earlier flow.
    claim: Option<Item>,
}

impl ClaimedFlows {
    /// Reads the first flows whose ids are `from` or later ones.
    pub(crate) async fn new(store: &Store, from: &str) -> Result<Self, Refusal> {
        let keys = store.keys.clone();
        let scan = async |group, at| {
            Scan::new(&store.client, keys.group_from(group, from), Wanted::Values, at).await
        };
        let flows = scan("active", None).await?;
        let mut claims = scan("claims", Some(flows.at())).await?;
        let claim = claims.next().await?;
        Ok(Self { keys, flows, claims, claim })
    }

    /// Returns the revision of the state.
    pub(crate) fn at(&self) -> At {
        self.flows.at()
    }

    /// Returns the next flow.
    pub(crate) async fn next(&mut self) -> Result<Option<(Item, Option<Item>)>, Refusal> {
        let Some(flow) = self.flows.next().await? else { return Ok(None) };
        let id = |item: &Item| self.keys.split(&item.key).map(|(_, id)| id.to_owned());
        let flow_id = id(&flow);
        while self.claim.as_ref().is_some_and(|claim| id(claim) < flow_id) {
            self.claim = self.claims.next().await?;
        }
        let claim = self.claim.take_if(|claim| id(claim) == flow_id);
        if claim.is_some() {
            self.claim = self.claims.next().await?;
        }
        Ok(Some((flow, claim)))
    }
}
