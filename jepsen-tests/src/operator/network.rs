//! IP addresses of the machines, a name server that may lag behind them, and the links.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::driver::names::Resolver;
use rpc_core::runtime::BoxFuture;
use rpc_core::sim::World;

use super::layout::{self, MACHINES};

/// Network of all machines. Clones are handles to the same one.
#[derive(Clone)]
pub(super) struct Network {
    world: World,
    state: Arc<Mutex<State>>,
}

struct State {
    /// Address of each machine.
    addresses: Vec<SocketAddr>,
    /// Address that the name server has for each machine.
    published: Vec<SocketAddr>,
    last_host: u8,
    last_port: u16,
    is_disturbed: bool,
    passes_tcp: bool,
}

impl Network {
    pub(super) fn new(world: &World) -> Self {
        world.set_default_link(healthy());
        let addresses: Vec<SocketAddr> = (1..=MACHINES as u8).map(host).collect();
        let state = State {
            published: addresses.clone(),
            addresses,
            last_host: MACHINES as u8,
            last_port: 10_000,
            is_disturbed: false,
            passes_tcp: false,
        };
        Self { world: world.clone(), state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn address(&self, number: u64) -> SocketAddr {
        self.state().addresses[number as usize]
    }

    /// Opens a socket on a free port of a machine.
    pub(super) fn any_socket(&self, number: u64) -> Box<dyn DatagramSocket> {
        let mut address = self.address(number);
        let mut state = self.state();
        state.last_port += 1;
        address.set_port(state.last_port);
        Box::new(self.world.bind(world_node(number), address))
    }

    /// Gives `taker` the address of `giver`, which gets that of `taker` or a new one. The names stay as they are.
    pub(super) fn pass_address(&self, giver: u64, taker: u64, is_exchange: bool) {
        let mut state = self.state();
        state.addresses.swap(giver as usize, taker as usize);
        if !is_exchange {
            state.last_host += 1;
            state.addresses[giver as usize] = host(state.last_host);
        }
        state.is_disturbed = true;
    }

    /// Cuts these machines from the others. Clients still reach all.
    pub(super) fn partition(&self, side: &[u64]) {
        self.set_links(|from, to| LinkPolicy {
            cut: side.contains(&from) != side.contains(&to),
            ..healthy()
        });
    }

    /// Puts a machine behind a firewall that drops only UDP, so it can tell that the others run.
    pub(super) fn block_udp(&self, number: u64) {
        self.partition(&[number]);
        self.state().passes_tcp = true;
    }

    pub(super) fn passes_tcp(&self) -> bool {
        self.state().passes_tcp
    }

    /// Makes all links lose, repeat and reorder datagrams.
    pub(super) fn degrade(&self) {
        self.set_links(|_, _| LinkPolicy {
            loss: LOSSY_SHARE,
            duplicate: LOSSY_SHARE,
            delay_max_us: 30_000,
            ..healthy()
        });
    }

    /// Repairs the links, and brings the names up to date.
    pub(super) fn heal(&self) {
        self.world.heal_links();
        let mut state = self.state();
        state.published = state.addresses.clone();
        state.is_disturbed = false;
        state.passes_tcp = false;
    }

    pub(super) fn is_disturbed(&self) -> bool {
        self.state().is_disturbed
    }

    fn set_links(&self, policy: impl Fn(u64, u64) -> LinkPolicy) {
        self.state().is_disturbed = true;
        for from in 0..MACHINES {
            for to in (0..MACHINES).filter(|to| *to != from) {
                self.world.set_link(world_node(from), world_node(to), policy(from, to));
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Resolver for Network {
    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let number = (0..MACHINES).find(|number| layout::name(*number) == name);
        let found =
            number.map(|number| self.state().published[number as usize]).or_else(|| name.parse().ok());
        Box::pin(ready(found.map(|address| vec![address]).ok_or_else(|| io::Error::other("no such host"))))
    }
}

/// Returns the number of a machine in the world, where 0 is the observer.
pub(super) fn world_node(number: u64) -> u64 {
    number + 1
}

pub(super) fn host(host: u8) -> SocketAddr {
    SocketAddr::from(([198, 18, 0, host], 7_301))
}

fn healthy() -> LinkPolicy {
    LinkPolicy { delay_min_us: 200, delay_max_us: 3_000, ..LinkPolicy::default() }
}

const LOSSY_SHARE: u32 = 150_000;
