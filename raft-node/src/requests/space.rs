//! Space on the disks of the voters. A leader needs it, because it refuses writes while its disk is full.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use rpc_core::endpoint::Lane;
use rpc_core::runtime::Instant;

use crate::lifecycle::Running;
use crate::network::messages::Shortage;
use crate::network::method;
use crate::storage::space::DiskSpace;

/// Disk of another member, as it reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberDisk {
    /// It has space for writes.
    Free,
    /// It has less than its reserve.
    Full(Shortage),
}

/// Asks other members for their space until `deadline`. Those that do not answer are missing in the result.
pub(crate) async fn disks_of(
    running: &Running,
    members: impl IntoIterator<Item = u64>,
    deadline: Instant,
) -> BTreeMap<u64, MemberDisk> {
    let mut asked = running.others();
    let members: Vec<u64> = members.into_iter().collect();
    asked.retain(|member| members.contains(&member.name.id));
    let answers = join_all(asked.iter().map(|member| async move {
        let answer = running.network.call(member, method::SPACE, Lane::Control, deadline, ()).await;
        let disk = match answer {
            Ok(None) => MemberDisk::Free,
            Ok(Some(shortage)) => MemberDisk::Full(shortage),
            Err(_) => return None,
        };
        Some((member.name.id, disk))
    }));
    answers.await.into_iter().flatten().collect()
}

/// Returns the id of the leader if its disk is full. Another node than this one must say so until `deadline`.
pub(crate) async fn full_leader(space: &DiskSpace, running: &Running, deadline: Instant) -> Option<u64> {
    if running.leads() {
        return space.check().then_some(running.name.id);
    }
    let leader = running.leader()?.name.id;
    let disk = disks_of(running, [leader], deadline).await.remove(&leader)?;
    matches!(disk, MemberDisk::Full(_)).then_some(leader)
}
