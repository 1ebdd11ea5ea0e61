//! Helpers of the tests in `reads`.

use std::time::Duration;

use raft_node::outcome::{Consistency, Read, ReadError};

use crate::support::cluster::Cluster;
use crate::support::counter;

pub(crate) fn read(
    cluster: &Cluster,
    number: u64,
    consistency: Consistency,
    time: Duration,
) -> Result<Read<u64>, ReadError> {
    cluster.ask(number, time, async move |node, deadline| {
        node.read(consistency, deadline, |rows| counter::value(rows, "x")).await
    })
}
