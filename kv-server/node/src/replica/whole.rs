//! Snapshots of a cluster that may be a standby. While it installs a copy, its keys are a mixture of two states.

use kv_client_protocol::api::Standby;
use kv_server_machine::{KvMachine, standby};
use raft_node::Node;
use raft_node::outcome::ReadError;

use super::refusal;
use crate::types::Error;

/// Returns the snapshot that `take` makes, if the keys were whole all the time.
///
/// # Errors
/// Fails as `take` does, or with [`Error::Standby`].
pub async fn only_whole<T>(
    node: &Node<KvMachine>,
    take: impl Future<Output = Result<T, ReadError>>,
) -> Result<T, Error> {
    let whole_copy = || match node.look(|rows, _| standby::whole_copy(rows)) {
        Ok(Some(number)) => Ok(number),
        Ok(None) => Err(Error::standby(Standby::Follows, "a source, and has no whole copy of it yet")),
        Err(error) => Err(Error::disk(error)),
    };
    let before = whole_copy()?;
    let taken = take.await.map_err(|error| refusal::of_read(error, node))?;
    if whole_copy()? != before {
        return Err(Error::standby(Standby::Follows, "a source, and has copied it again meanwhile"));
    }
    Ok(taken)
}
