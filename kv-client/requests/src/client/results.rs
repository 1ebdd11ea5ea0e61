//! Complete results of transactions. A node returns one page for all ranges that a transaction reads. The rest is
//! read here, at the revision that the transaction saw.

use crate::api::{
    At, Branch, Consistency, KeyRange, Operation, OperationResult, PAGE_KEYS_MAX, Performed, ReadRequest,
    Transaction, Wanted,
};
use crate::client::Client;
use crate::outcome::Refusal;

/// Range of which a result has only the first keys.
struct Partial<'a> {
    keys: &'a KeyRange,
    /// Maximum number of keys in the result.
    limit: usize,
    result: &'a mut OperationResult,
}

/// Adds the missing keys to the results of `transaction`. A result whose rest cannot be read becomes
/// [`OperationResult::Compacted`]: a part of it could be taken for all.
pub(crate) async fn complete(
    client: &Client,
    cluster: u128,
    transaction: &Transaction,
    performed: &mut Performed,
) {
    let at = At { cluster: Some(cluster), revision: performed.seen };
    let mut partial = Vec::new();
    collect(transaction, &mut performed.branch, &mut partial);
    for mut range in partial {
        if let Err(refusal) = range.read_remaining(client, at).await {
            tracing::debug!(%refusal, revision = at.revision, "a result of a transaction is missing");
            *range.result = OperationResult::Compacted;
        }
    }
}

/// Adds the ranges of a branch that were read in part to `found`.
fn collect<'a>(transaction: &'a Transaction, branch: &'a mut Branch, found: &mut Vec<Partial<'a>>) {
    let operations = if branch.held { Some(&transaction.then) } else { transaction.otherwise.as_ref() };
    for (operation, result) in operations.into_iter().flatten().zip(&mut branch.results) {
        match (operation, result) {
            (Operation::Get { keys, limit }, result @ OperationResult::Got { more: true, .. }) => {
                found.push(Partial { keys, limit: *limit as usize, result });
            }
            (Operation::Nested(nested), OperationResult::Nested(branch)) => collect(nested, branch, found),
            _ => {}
        }
    }
}

impl Partial<'_> {
    async fn read_remaining(&mut self, client: &Client, at: At) -> Result<(), Refusal> {
        let OperationResult::Got { items, more } = &mut *self.result else { return Ok(()) };
        let after = items.last().and_then(|last| KeyRange::of_key(last.key.clone()).to);
        let mut keys =
            KeyRange { from: after.unwrap_or_else(|| self.keys.from.clone()), to: self.keys.to.clone() };
        while *more && items.len() < self.limit {
            let limit = (self.limit - items.len()).min(PAGE_KEYS_MAX as usize) as u32;
            let (what, consistency) = (Wanted::Values, Consistency::Linearizable);
            let page = client
                .read(ReadRequest { keys: keys.clone(), at: Some(at), limit, what, consistency })
                .await?;
            items.extend(page.items);
            *more = page.next.is_some();
            keys.from = page.next.unwrap_or_default();
        }
        Ok(())
    }
}
