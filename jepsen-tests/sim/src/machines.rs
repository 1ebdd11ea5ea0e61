//! Simulated machines with their disks and links.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use raft_node::{Blobs, Host, NodeConfig};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::security::Security;
use rpc_core::sim::World;

/// Machines with the ids 1, 2 and so on, in a world that ends with them. A [`Cluster`](crate::Cluster) keeps a service running on
/// them. A test uses them directly if it starts each process itself, or moves addresses and disks.
pub struct Machines {
    world: World,
    disks: BTreeMap<u64, Disks>,
}

struct Disks {
    node: SimDisk,
    blobs: SimDisk,
}

impl Machines {
    /// Creates machines with empty disks and healthy links. None of them runs.
    ///
    /// # Panics
    /// Panics unless there are 1 to 255.
    pub fn new(seed: u64, count: u64) -> Self {
        assert!((1..=255).contains(&count), "a cluster has 1 to 255 nodes, not {count}");
        let world = World::new(seed);
        let new_disks = || {
            let random = world.fork_random();
            Disks {
                blobs: SimDisk::new(random.clone().fork(), SimDiskOptions::default()),
                node: SimDisk::new(random, SimDiskOptions::default()),
            }
        };
        let disks = (1..=count).map(|id| (id, new_disks())).collect();
        let machines = Self { world, disks };
        machines.heal_links();
        machines
    }

    /// Returns the usual address of a machine.
    pub fn address(id: u64) -> SocketAddr {
        ([10, 0, 0, id as u8], 7301).into()
    }

    /// Returns the world, for other faults and for its trace.
    pub fn world(&self) -> &World {
        &self.world
    }

    /// Returns all ids, ascending.
    pub fn ids(&self) -> Vec<u64> {
        self.disks.keys().copied().collect()
    }

    /// Ends the process of a machine, if it has one, and returns the host for a new one at `address`. Its members are all
    /// machines, at their usual addresses.
    pub fn boot(&self, id: u64, address: SocketAddr) -> Host {
        let runtime = self.world.start(id);
        let members = self.disks.keys().map(|id| (*id, Self::address(*id).to_string())).collect();
        let disks = &self.disks[&id];
        Host {
            config: NodeConfig::new(id, members),
            security: Security::insecure(),
            socket: Box::new(self.world.bind(id, address)),
            resolver: Arc::new(Literal),
            disk: disks.node.open(&runtime),
            blobs: Blobs::new(runtime.clone(), disks.blobs.open(&runtime).files),
            runtime,
        }
    }

    /// Returns the disk with a node's log and state, to fill, slow down or damage it.
    pub fn disk(&self, id: u64) -> &SimDisk {
        &self.disks[&id].node
    }

    /// Gives a machine another disk for its next start. Returns the previous one.
    pub fn replace_disk(&mut self, id: u64, disk: SimDisk) -> SimDisk {
        std::mem::replace(&mut self.disks.get_mut(&id).expect("the machine exists").node, disk)
    }

    /// Ends the process of a machine. Its disks may lose what was not synced.
    pub fn cut_power(&self, id: u64) {
        self.world.crash(id);
        self.disks[&id].node.crash();
        self.disks[&id].blobs.crash();
    }

    /// Cuts all links between these machines and the others.
    pub fn partition(&self, side: &[u64]) {
        for (inside, outside) in self.links_leaving(side) {
            self.cut(inside, outside);
            self.cut(outside, inside);
        }
    }

    /// Loses the packets from these machines to the others, but not those in the other direction.
    pub fn mute(&self, side: &[u64]) {
        for (inside, outside) in self.links_leaving(side) {
            self.cut(inside, outside);
        }
    }

    /// Makes all links those of a local network again.
    pub fn heal_links(&self) {
        self.world.heal_links();
        self.world.set_default_link(LinkPolicy {
            delay_min_us: 100,
            delay_max_us: 500,
            ..LinkPolicy::default()
        });
    }

    fn links_leaving(&self, side: &[u64]) -> Vec<(u64, u64)> {
        let others = || self.disks.keys().filter(|id| !side.contains(id));
        side.iter().flat_map(|inside| others().map(|outside| (*inside, *outside))).collect()
    }

    fn cut(&self, from: u64, to: u64) {
        self.world.set_link(from, to, LinkPolicy { cut: true, ..LinkPolicy::default() });
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        // Its tasks may have clones of the world, which would keep it alive.
        self.world.end();
    }
}

impl fmt::Debug for Machines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Machines({} at {:?})", self.disks.len(), self.world.now())
    }
}
