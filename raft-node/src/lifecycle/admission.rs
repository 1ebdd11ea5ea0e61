//! Admission of messages from other nodes. An empty node joins a cluster with the first message that it
//! trusts.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use super::{Lifecycle, Running};
use crate::consensus::old_copy::Standing;
use crate::network::messages::{Denied, Header, VERSION};
use crate::storage::identity::{Identity, NodeName};

impl Lifecycle {
    /// Checks the header of a message, and returns the member that received it. If the message names an empty
    /// node exactly, and the node has a reason to trust the sender, it first joins the sender's cluster.
    pub(crate) async fn enter(self: &Arc<Self>, header: Header) -> Result<Running, Denied> {
        self.enter_as(header, |identity, to| identity.name() == to).await
    }

    /// As [`Lifecycle::enter`], but an empty node takes the id in the header.
    pub(crate) async fn assign(self: &Arc<Self>, header: Header) -> Result<Running, Denied> {
        self.enter_as(header, |identity, to| identity.incarnation == to.incarnation).await
    }

    async fn enter_as(
        self: &Arc<Self>,
        header: Header,
        is_meant: impl Fn(&Identity, NodeName) -> bool,
    ) -> Result<Running, Denied> {
        if header.version != VERSION {
            return Err(Denied::Version(VERSION));
        }
        if self.running().is_none() {
            let identity = self.identity();
            match identity.cluster {
                Some(own) if own != header.cluster => return Err(Denied::Cluster(Some(own))),
                Some(_) if !self.lock().is_launching => return Err(Denied::NotRunning),
                None if !is_meant(&identity, header.to) => return Err(Denied::NotMe(identity.name())),
                None if !self.trusts(&header) => return Err(Denied::Cluster(None)),
                _ => {}
            }
            let ancestry = self.with_facts(|facts| {
                let mut members = facts.reports.iter().filter(|peer| peer.cluster == Some(header.cluster));
                members.find_map(|peer| peer.info.ancestry.clone().filter(|_| !peer.info.is_restoring))
            });
            let launched = self.launch_as(move |identity| {
                if identity.cluster.is_none() {
                    identity.cluster = Some(header.cluster);
                    identity.id = header.to.id;
                    identity.ancestry = ancestry;
                }
            });
            launched.await.map_err(|_| Denied::NotRunning)?;
        }
        let running = self.running().ok_or(Denied::NotRunning)?;
        self.check(running, &header)?;
        Ok(running.clone())
    }

    /// Returns whether this empty node may join the cluster of a message that names it.
    fn trusts(&self, header: &Header) -> bool {
        // The leader may have joined later than the listed members, or list them under other numbers.
        self.config.members.iter().any(|(id, _)| *id == header.from.id)
            || self.with_facts(|facts| {
                facts.reports.iter().any(|peer| peer.cluster == Some(header.cluster) && facts.concerns(peer))
            })
    }

    /// Returns whether this member takes part in consensus. It does not while its data may be an old copy.
    pub(crate) fn takes_part(&self) -> bool {
        !self.has_stopped()
            && !self.is_leaving()
            && !matches!(self.contacts.lock().standing, Standing::Asking(_))
    }

    /// Checks the header of a message to a running member.
    pub(super) fn check(&self, running: &Running, header: &Header) -> Result<(), Denied> {
        if !self.takes_part() {
            return Err(Denied::NotRunning);
        }
        if header.cluster != running.cluster {
            return Err(Denied::Cluster(Some(running.cluster)));
        }
        if header.to != running.name {
            return Err(Denied::NotMe(running.name));
        }
        let metrics = running.metrics.borrow_watched();
        match metrics.membership_config.get_node(&header.from.id) {
            Some(member) if member.incarnation != header.from.incarnation => {
                Err(Denied::NotYou(NodeName { id: header.from.id, incarnation: member.incarnation }))
            }
            // An unknown sender may belong to a newer membership that has not reached this node yet.
            _ => Ok(()),
        }
    }
}
