//! Faults that an operator has ordered by member. They become policies of the socket, by the members' present addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::{MemberFault, MemberFaults, MemberFaultsRequest};
use parking_lot::{Mutex, MutexGuard};
use raft_node::Node;
use raft_node::status::Phase;
use rpc_core::driver::fault::{Direction, LinkFaults, LinkPolicy};
use rpc_core::runtime::{Instant, Runtime};

use crate::machine::KvMachine;

/// Link faults of a node that allows them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Faults {
    pub(super) socket: LinkFaults,
    orders: Arc<Mutex<Orders>>,
}

#[derive(Default)]
struct Orders {
    /// At most one for each member, direction and kind.
    list: Vec<Order>,
    /// Links of the socket that have their policies from these orders.
    applied: Vec<(Direction, SocketAddr)>,
    is_refreshed: bool,
}

struct Order {
    fault: MemberFault,
    begun: Instant,
}

impl Order {
    fn at(&self, now: Instant) -> MemberFault {
        let passed_ms = if self.fault.at_next_write { 0 } else { (now - self.begun).as_millis() as u64 };
        MemberFault { left_ms: self.fault.left_ms.map(|ms| ms.saturating_sub(passed_ms)), ..self.fault }
    }
}

impl Faults {
    pub(super) fn new(socket: LinkFaults) -> Self {
        Self { socket, orders: Arc::default() }
    }

    pub(super) fn heal(&self) {
        self.orders().list.clear();
        self.socket.heal();
    }

    /// Begins the faults that wait for a client's write, before that is proposed.
    pub(crate) fn note_write(&self, node: &Node<KvMachine>, now: Instant) {
        let mut orders = self.orders();
        if orders.list.iter().any(|order| order.fault.at_next_write) {
            for order in orders.list.iter_mut().filter(|order| order.fault.at_next_write) {
                order.fault.at_next_write = false;
                order.begun = now;
            }
            self.apply(&mut orders, node, now);
        }
    }

    pub(in crate::service) fn change(
        &self,
        runtime: &Runtime,
        node: &Node<KvMachine>,
        request: MemberFaultsRequest,
    ) -> MemberFaults {
        if request.heal {
            self.heal();
        }
        let now = runtime.now();
        let members = node.status().members;
        let kind = |it: &MemberFault| (it.node, it.direction, it.policy.cut, it.policy.loss > 0);
        let mut orders = self.orders();
        for fault in request.set.into_iter().filter(|fault| members.iter().any(|it| it.id == fault.node)) {
            orders.list.retain(|order| kind(&order.fault) != kind(&fault));
            orders.list.push(Order { fault, begun: now });
        }
        self.apply(&mut orders, node, now);

        if !orders.list.is_empty() && !orders.is_refreshed {
            orders.is_refreshed = true;
            runtime.spawn("faults", self.clone().refresh(runtime.clone(), node.clone()));
        }
        MemberFaults { faults: orders.list.iter().map(|order| order.at(now)).collect() }
    }

    /// Ends the faults whose time is over, and follows members to new addresses, as long as there are orders.
    async fn refresh(self, runtime: Runtime, node: Node<KvMachine>) {
        loop {
            runtime.sleep(REFRESH_INTERVAL).await;
            let mut orders = self.orders();
            self.apply(&mut orders, &node, runtime.now());
            if orders.list.is_empty() || matches!(node.status().phase, Phase::Stopped(_)) {
                orders.is_refreshed = false;
                return;
            }
        }
    }

    fn apply(&self, orders: &mut Orders, node: &Node<KvMachine>, now: Instant) {
        orders.list.retain(|order| order.at(now).left_ms != Some(0));
        let mut policies: BTreeMap<(Direction, SocketAddr), LinkPolicy> = BTreeMap::new();
        for Order { fault, .. } in orders.list.iter().filter(|order| !order.fault.at_next_write) {
            let Some(address) = node.member_address(fault.node) else { continue };
            let policy = policies.entry((fault.direction, address)).or_default();
            policy.cut |= fault.policy.cut;
            policy.loss = policy.loss.max(fault.policy.loss);
            policy.delay_max_us = policy.delay_max_us.max(fault.policy.delay_max_us);
            policy.delay_min_us = policy.delay_max_us;
        }

        for (direction, address) in orders.applied.drain(..).filter(|link| !policies.contains_key(link)) {
            self.socket.set(direction, address, LinkPolicy::default());
        }
        for ((direction, address), policy) in policies {
            self.socket.set(direction, address, policy);
            orders.applied.push((direction, address));
        }
        // Only a socket without any policy takes its fast path.
        if self.socket.links().iter().all(|(.., policy)| *policy == LinkPolicy::default()) {
            self.socket.heal();
        }
    }

    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock()
    }
}

const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
