//! The advice for each decision that an operator has to act on.

use kv_client_requests::calendar;
use raft_node::startup::{Comparison, Decision, Extent, Join, Refusal, Wait};

use super::advice::{Advice, Notice};
use super::setup::StartupConfig;
use crate::server::Server;

/// Returns the notice for a decision; `None` if the node goes on by itself.
pub(super) fn of(startup: &StartupConfig, server: &Server, decision: &Decision) -> Option<Notice> {
    let (cause, advice) = match decision {
        Decision::Found(_) | Decision::Resume => return None,
        Decision::Join(join) => return of_join(startup, server, join),
        Decision::Wait(wait) => (wait.to_string(), for_wait(startup, server, wait)?),
        Decision::Refuse(refusal @ Refusal::Clone(_)) => (refusal.to_string(), Advice::Discard),
        Decision::Refuse(refusal @ Refusal::Replaced { .. }) => (refusal.to_string(), Advice::Rejoin),
        Decision::Refuse(refusal) => (refusal.to_string(), Advice::SetAside),
        Decision::Leave(departure) if departure.has_writes => (departure.cause.clone(), Advice::Salvage),
        Decision::Leave(_) => return None,
    };
    if let Some(dir) = &startup.standing.keys_in
        && matches!(decision, Decision::Wait(Wait::Cluster | Wait::Home(_)))
        && !matches!(advice, Advice::AwaitNames(_))
    {
        let cause =
            format!("{cause}. It bootstraps no empty cluster, because {dir}/ in its data directory has keys");
        return Some(Notice { cause, advice: Advice::Reclaim(dir.clone()) });
    }
    let cause = match server.node().comparison(decision) {
        Some(comparison) => format!("{cause}. {comparison}"),
        None => cause,
    };
    Some(Notice { cause, advice })
}

/// Adds how much data each side has, if two histories meet. That changes with every write, so it is added last.
pub(super) fn with_extents(server: &Server, decision: &Decision, notice: Notice) -> Notice {
    let Some(comparison) = server.node().comparison(decision) else { return notice };
    let Comparison { address, own_extent, other_extent, has_unversioned_changes, .. } = comparison;
    let mut cause = format!(
        "{}. This node has {}; {address} has {}",
        notice.cause,
        describe(own_extent),
        describe(other_extent)
    );
    if has_unversioned_changes {
        cause += ". The restored side also lacks changes of users, roles or leases";
    }
    Notice { cause, ..notice }
}

fn describe(Extent { key_count, revision, written_ms, unapplied_count }: Extent) -> String {
    let mut text = match key_count {
        1 => format!("1 key at revision {revision}"),
        count => format!("{count} keys at revision {revision}"),
    };
    if let Some(written_ms) = written_ms {
        text += &format!(", last written at {}", calendar::rfc3339(written_ms));
    }
    if unapplied_count > 0 {
        text += &format!(", and up to {unapplied_count} more writes in its log");
    }
    text
}

/// Returns the advice for a node that needs these `members`. One whose name does not resolve was never asked, so its
/// silence is no reason for a new cluster.
pub(super) fn for_silence(server: &Server, members: Vec<String>) -> Advice {
    let unresolved: Vec<String> =
        members.iter().filter(|it| !server.node().is_resolved(it)).cloned().collect();
    if unresolved.is_empty() { Advice::RegainQuorum(members) } else { Advice::AwaitNames(unresolved) }
}

/// Returns the notice of a node that has taken over from etcd, and is no majority yet.
pub(super) fn gathering(startup: &StartupConfig) -> Notice {
    let cause = "this node holds clients back until most members have copied the data".to_owned();
    Notice { cause, advice: Advice::RegainQuorum(startup.server.others()) }
}

fn for_wait(startup: &StartupConfig, server: &Server, wait: &Wait) -> Option<Advice> {
    Some(match wait {
        Wait::Listening | Wait::Founder => return None,
        Wait::Cluster if startup.server.size.is_some() => for_silence(server, startup.server.others()),
        Wait::Cluster => Advice::Add(startup.server.others()),
        Wait::Founders(absent) => Advice::StartFounders(absent.clone()),
        Wait::Restorers(absent) => Advice::StartRestorers(absent.clone()),
        Wait::Heirs(absent) => Advice::StartHeirs(absent.clone()),
        Wait::Successor { address, .. } => Advice::Revive(address.clone()),
        Wait::Premature { address, .. } => Advice::MountData(address.clone()),
        Wait::OtherState(_) => Advice::SetAside,
        Wait::Home(home) => for_silence(server, home.addresses.clone()),
        Wait::Disputed { address, .. } => {
            let status = server.node().status();
            let others = status.members.iter().filter(|it| it.id != status.id && it.address != *address);
            Advice::Choose(others.map(|member| member.address.clone()).collect())
        }
    })
}

fn of_join(startup: &StartupConfig, server: &Server, join: &Join) -> Option<Notice> {
    let members = join.home.addresses.clone();
    let cause = join.lost.map_or_else(|| Wait::Cluster.to_string(), lost);
    let replaces_itself = startup.replaces_lost() || join.is_rejoin && startup.server.size.is_none();
    if !join.serves {
        let cause = format!("{cause}. Cluster {:032x} has no quorum", join.home.cluster);
        return Some(match join.lost {
            Some(id) if startup.ends_if_lost() && !replaces_itself => Notice {
                cause: format!(
                    "{cause}: first start the other members, or see `kv-server recover DIR --dry-run`"
                ),
                advice: Advice::Replace { id, member: join.lost_member, members },
            },
            _ => Notice { cause, advice: for_silence(server, members) },
        });
    }
    let advice = match join.lost {
        Some(_) if replaces_itself => return None,
        Some(id) => Advice::Replace { id, member: join.lost_member, members },
        None if startup.server.size.is_some() => Advice::Resize(members),
        None if join.home.is_newcomer => return None,
        None => Advice::Add(members),
    };
    Some(Notice { cause, advice })
}

/// Returns the sentence that an empty node has lost the data of the node `id`.
pub(super) fn lost(id: u64) -> String {
    format!(
        "this node's data is lost: its directory is empty (is its volume mounted?), and the cluster knows node {id}"
    )
}
