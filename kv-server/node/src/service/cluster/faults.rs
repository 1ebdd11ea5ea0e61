//! Faults that an operator has ordered by member. They become policies of the socket, by the members' present addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::{Member, MemberFault, MemberFaults, MemberFaultsRequest};
use kv_client_requests::survey::{Effect, Injected};
use kv_server_machine::KvMachine;
use parking_lot::{Mutex, MutexGuard};
use raft_node::Node;
use raft_node::status::Phase;
use rpc_core::driver::fault::{Direction, LinkFaults, LinkPolicy};
use rpc_core::runtime::{Instant, Runtime};

/// Link faults of a node that allows them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Faults {
    pub(super) socket: LinkFaults,
    orders: Arc<Mutex<Orders>>,
}

#[derive(Default)]
struct Orders {
    /// Oldest first. Of those that overlap on a link, the strongest of each kind applies.
    list: Vec<Order>,
    /// Links of the socket that have their policies from these orders.
    applied: Vec<(Direction, SocketAddr)>,
    is_refreshed: bool,
}

struct Order {
    fault: MemberFault,
    begun: Instant,
}

impl Orders {
    /// Adds a fault. It replaces only those like it that would end no later, so that its end leaves the others in force.
    fn add(&mut self, fault: MemberFault, now: Instant) {
        let kind =
            |it: &MemberFault| (it.node, it.direction, it.policy.cut, it.policy.loss > 0, it.at_next_write);
        let is_alike = |order: &Order| kind(&order.fault) == kind(&fault);
        let left_ms = |it: &MemberFault| it.left_ms.unwrap_or(u64::MAX);
        self.list.retain(|order| !is_alike(order) || left_ms(&order.at(now)) > left_ms(&fault));

        let alike: Vec<usize> = (0..self.list.len()).filter(|index| is_alike(&self.list[*index])).collect();
        if let Some(shortest) = alike.get(OVERLAPS_MAX - 1) {
            self.list.remove(*shortest);
        }
        self.list.push(Order { fault, begun: now });
    }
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
        let mut orders = self.orders();
        for fault in request.set.into_iter().filter(|fault| members.iter().any(|it| it.id == fault.node)) {
            orders.add(fault, now);
        }
        self.apply(&mut orders, node, now);

        if !orders.list.is_empty() && !orders.is_refreshed {
            orders.is_refreshed = true;
            runtime.spawn("faults", self.clone().refresh(runtime.clone(), node.clone()));
        }
        MemberFaults { faults: orders.list.iter().map(|order| order.at(now)).collect() }
    }

    /// Returns the faults in force on the links to `members`, as counters of a status.
    pub(super) fn counters(
        &self,
        node: &Node<KvMachine>,
        own: u64,
        members: &[Member],
    ) -> Vec<(String, u64)> {
        let mut counters = Vec::new();
        for (direction, address, policy) in self.socket.links() {
            for member in members.iter().filter(|member| node.member_address(member.id) == Some(address)) {
                let [from, to] =
                    if direction == Direction::Outgoing { [own, member.id] } else { [member.id, own] };
                let effects = [
                    (Effect::Cut, u64::from(policy.cut)),
                    (Effect::Loss, u64::from(policy.loss)),
                    (Effect::Delay, u64::from(policy.delay_max_us)),
                ];
                for (effect, amount) in effects.into_iter().filter(|(_, amount)| *amount > 0) {
                    counters.push(Injected { from, to, effect, amount }.counter());
                }
            }
        }
        counters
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
/// Maximum number of faults of one kind on a link. A further one replaces the one that would end first.
const OVERLAPS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(left_ms: Option<u64>) -> MemberFault {
        let policy = LinkPolicy { cut: true, ..LinkPolicy::default() };
        MemberFault { node: 2, direction: Direction::Outgoing, policy, left_ms, at_next_write: false }
    }

    /// Adds one fault in each millisecond, and returns those that are kept.
    fn kept(faults: impl IntoIterator<Item = MemberFault>) -> Vec<MemberFault> {
        let mut orders = Orders::default();
        for (ms, fault) in (0..).zip(faults) {
            orders.add(fault, Instant::from_nanos(ms * 1_000_000));
        }
        orders.list.iter().map(|order| order.fault).collect()
    }

    #[test]
    fn a_fault_replaces_only_those_that_it_outlasts() {
        let [endless, long, short] = [None, Some(9_000), Some(50)].map(cut);
        assert_eq!(kept([endless, long, short]), [endless, long, short]);
        assert_eq!(kept([endless, short, long, long]), [endless, long]);
        assert_eq!(kept([endless, short, endless]), [endless]);

        let waiting = MemberFault { at_next_write: true, ..endless };
        assert_eq!(kept([endless, waiting]), [endless, waiting]);
    }

    #[test]
    fn the_faults_of_a_link_are_bounded_and_the_longest_stay() {
        let faults: Vec<_> = (1..100).rev().map(|seconds| cut(Some(seconds * 1_000))).collect();
        let expected = [&faults[..OVERLAPS_MAX - 1], &faults[faults.len() - 1..]].concat();
        assert_eq!(kept(faults), expected);
    }
}
