//! The faults that a seed draws.

use rpc_core::driver::fault::LinkPolicy;

use crate::cluster::Cluster;

/// Kind of fault. Most hit a random minority of the nodes, or one node if there are fewer than three.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Fault {
    /// No packet passes between the minority and the others.
    Partition,
    /// The packets of the minority are lost, while those of the others arrive.
    OneWay,
    /// All links lose, repeat, delay and reorder packets.
    Loss,
    /// Processes stand still, while their clocks go on.
    Pause,
    /// Processes are killed.
    Crash,
    /// Machines lose their power, and what they have not synced.
    PowerCut,
    /// All machines lose their power at once.
    Blackout,
}

impl Fault {
    pub(crate) const ALL: [Self; 7] =
        [Self::Partition, Self::OneWay, Self::Loss, Self::Pause, Self::Crash, Self::PowerCut, Self::Blackout];

    /// Begins the fault, and returns the nodes that it hits.
    pub(crate) fn begin<N: Clone + Send + 'static>(self, cluster: &mut Cluster<N>) -> Vec<u64> {
        let mut hit = cluster.machines.ids();
        if !matches!(self, Self::Loss | Self::Blackout) {
            let minority = (hit.len() as u64 - 1) / 2;
            cluster.random.shuffle(&mut hit);
            hit.truncate(cluster.random.between(1, minority.max(1)) as usize);
            hit.sort_unstable();
        }
        match self {
            Self::Partition => cluster.partition(&hit),
            Self::OneWay => cluster.machines.mute(&hit),
            Self::Loss => cluster.world().set_default_link(LinkPolicy {
                loss: 150_000,
                duplicate: 100_000,
                delay_min_us: 200,
                delay_max_us: 15_000,
                ..LinkPolicy::default()
            }),
            Self::Pause => {
                for id in &hit {
                    cluster.world().pause(*id);
                }
            }
            Self::Crash => {
                for id in &hit {
                    cluster.crash(*id);
                }
            }
            Self::PowerCut | Self::Blackout => {
                for id in &hit {
                    cluster.cut_power(*id);
                }
            }
        }
        hit
    }
}
