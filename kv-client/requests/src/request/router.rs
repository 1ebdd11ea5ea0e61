//! Selection of the node to ask next. This module has no I/O: addresses, answers and the time are its input.
//!
//! The given endpoints are tried in order. A node that has answered stays the preferred one, and a node that
//! has failed is avoided for a while, and then comes after those that have not. A leader named in an answer becomes the preferred node only after it
//! has answered itself, because its address may not be reachable for this client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rpc_core::runtime::Instant;

/// Time for which a node that did not answer is used only if there is no other.
pub(crate) const SUSPICION: Duration = Duration::from_secs(1);
/// Time for which a node that could not serve (no leader, no quorum, stopping) is used only if there is no
/// other.
pub(crate) const DETOUR: Duration = Duration::from_millis(100);
/// Time after its last answer in which a node can be used as the leader without a probe.
pub(crate) const HEARD_RECENTLY: Duration = Duration::from_secs(2);
/// Maximum number of nodes in the router, besides the given endpoints. The answers of further ones are not
/// recorded.
const NODES_MAX: usize = 256;

/// State of the known nodes.
#[derive(Debug)]
pub(crate) struct Router {
    /// Addresses of each given endpoint, in the given order. Empty until its name is resolved.
    endpoints: Vec<Vec<SocketAddr>>,
    nodes: BTreeMap<SocketAddr, Node>,
    preferred: Option<SocketAddr>,
    /// Last known leader. It is `None` while that node is avoided.
    leader: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Node {
    heard: Option<Instant>,
    /// Start of the last attempt.
    asked: Option<Instant>,
    avoided_until: Option<Instant>,
    /// The node did not answer its last request.
    silent: bool,
    /// In its last answer, the node reported that it can settle writes.
    reaches_quorum: bool,
}

/// Signs of a node that has not answered a request yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signs {
    /// Arrival of its last packet.
    pub(crate) heard: Option<Instant>,
    /// It has no connection, or its last request or probe failed.
    pub(crate) has_failed: bool,
    /// It last reported that it can settle writes.
    pub(crate) reaches_quorum: bool,
    /// It is the last known leader.
    pub(crate) leads: bool,
}

impl Router {
    /// Creates a router for `endpoint_count` endpoints whose addresses are not known yet.
    pub(crate) fn new(endpoint_count: usize) -> Self {
        Self {
            endpoints: vec![Vec::new(); endpoint_count],
            nodes: BTreeMap::new(),
            preferred: None,
            leader: None,
        }
    }

    /// Sets the current addresses of one endpoint.
    pub(crate) fn set_addresses(&mut self, endpoint: usize, addresses: Vec<SocketAddr>) {
        if let Some(known) = self.endpoints.get_mut(endpoint) {
            *known = addresses;
        }
    }

    /// Returns true if an address of this endpoint is silent. Its name may then have another address.
    pub(crate) fn has_silent_address(&self, endpoint: usize) -> bool {
        let addresses = self.endpoints.get(endpoint).map_or(&[][..], Vec::as_slice);
        addresses.iter().any(|address| self.nodes.get(address).is_some_and(|node| node.silent))
    }

    /// Returns the node to ask next. Excludes `busy`, which are already being asked. Returns `None` if there
    /// is none.
    pub(crate) fn choose(&self, now: Instant, busy: &[SocketAddr]) -> Option<SocketAddr> {
        let is_free = |address: &SocketAddr| !busy.contains(address);
        let preferred = self.preferred.filter(|address| is_free(address) && !self.is_avoided(*address, now));
        if preferred.is_some() {
            return preferred;
        }

        // Nodes that have not failed come first, in the given order, and then the one whose failure is oldest. The
        // pauses of a request outlast a detour, so the given order alone would never get past the first nodes.
        let known = self.preferred.iter().chain(self.endpoints.iter().flatten());
        known.copied().filter(is_free).min_by_key(|address| self.avoided_until(*address))
    }

    /// Records that an attempt begins.
    pub(crate) fn asked(&mut self, address: SocketAddr, now: Instant) {
        if let Some(node) = self.node(address) {
            node.asked = Some(now);
        }
    }

    /// Returns the start of the last attempt at an endpoint.
    pub(crate) fn last_asked(&self, endpoint: usize) -> Option<Instant> {
        self.endpoints.get(endpoint)?.iter().filter_map(|address| self.nodes.get(address)?.asked).max()
    }

    /// Records that a node answered at `now`. It becomes the preferred node if there is none.
    pub(crate) fn heard(&mut self, address: SocketAddr, now: Instant) {
        if let Some(node) = self.node(address) {
            *node = Node { heard: Some(now), avoided_until: None, silent: false, ..*node };
            self.preferred.get_or_insert(address);
        }
    }

    /// Records that a node did not answer.
    pub(crate) fn silent(&mut self, address: SocketAddr, now: Instant) {
        if let Some(node) = self.node(address) {
            node.silent = true;
        }
        self.avoid(address, now + SUSPICION);
    }

    /// Records that a node answered that it cannot serve.
    pub(crate) fn detour(&mut self, address: SocketAddr, now: Instant) {
        self.avoid(address, now + DETOUR);
    }

    /// Records which node is the leader. It must have answered, and becomes the preferred node.
    pub(crate) fn prefer(&mut self, address: SocketAddr) {
        (self.preferred, self.leader) = (Some(address), Some(address));
    }

    /// Makes a node that has answered the preferred one, whether it leads or not.
    pub(crate) fn stay_with(&mut self, address: SocketAddr) {
        self.preferred = Some(address);
    }

    /// Returns true if `address` has answered recently enough to need no probe.
    pub(crate) fn is_fresh(&self, address: SocketAddr, now: Instant) -> bool {
        !self.is_avoided(address, now)
            && self
                .nodes
                .get(&address)
                .and_then(|node| node.heard)
                .is_some_and(|heard| now - heard < HEARD_RECENTLY)
    }

    /// Returns true if `address` has ever answered.
    pub(crate) fn was_heard(&self, address: SocketAddr) -> bool {
        self.nodes.get(&address).is_some_and(|node| node.heard.is_some())
    }

    /// Records whether a node can settle writes.
    pub(crate) fn set_reaches_quorum(&mut self, address: SocketAddr, reaches_quorum: bool) {
        if let Some(node) = self.node(address) {
            node.reaches_quorum = reaches_quorum;
        }
    }

    /// Returns true if `address` is the preferred node.
    pub(crate) fn is_preferred(&self, address: SocketAddr) -> bool {
        self.preferred == Some(address)
    }

    /// Returns the signs of a node that has not answered. Its last packet arrived at `heard`; `None` means
    /// that there is no connection, and the node counts as silent.
    pub(crate) fn signs(&mut self, address: SocketAddr, heard: Option<Instant>, now: Instant) -> Signs {
        if heard.is_none() {
            self.silent(address, now);
        }
        Signs {
            heard,
            has_failed: heard.is_none() || self.is_avoided(address, now),
            reaches_quorum: self.nodes.get(&address).is_some_and(|node| node.reaches_quorum),
            leads: self.leader == Some(address),
        }
    }

    /// Returns true if `address` is used only when there is no other node.
    pub(crate) fn is_avoided(&self, address: SocketAddr, now: Instant) -> bool {
        self.avoided_until(address).is_some_and(|until| now < until)
    }

    fn avoided_until(&self, address: SocketAddr) -> Option<Instant> {
        self.nodes.get(&address).and_then(|node| node.avoided_until)
    }

    fn avoid(&mut self, address: SocketAddr, until: Instant) {
        if let Some(node) = self.node(address) {
            node.avoided_until = Some(until);
        }
        for known in [&mut self.preferred, &mut self.leader] {
            known.take_if(|known| *known == address);
        }
    }

    fn node(&mut self, address: SocketAddr) -> Option<&mut Node> {
        if self.nodes.len() >= NODES_MAX && !self.nodes.contains_key(&address) {
            return None;
        }
        Some(self.nodes.entry(address).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn router() -> Router {
        let mut router = Router::new(3);
        for (endpoint, port) in [1, 2, 3].into_iter().enumerate() {
            router.set_addresses(endpoint, vec![address(port)]);
        }
        router
    }

    #[test]
    fn endpoints_are_tried_in_their_order() {
        let mut router = router();
        assert_eq!(router.choose(at(0), &[]), Some(address(1)));
        assert_eq!(router.choose(at(0), &[address(1)]), Some(address(2)));
        router.silent(address(1), at(0));
        assert_eq!(router.choose(at(1), &[]), Some(address(2)));
        router.silent(address(2), at(1));
        router.silent(address(3), at(2));
        assert_eq!(router.choose(at(3), &[]), Some(address(1)), "when all are avoided, the first avoided");
        assert_eq!(router.choose(at(3), &[address(1), address(2), address(3)]), None);
    }

    #[test]
    fn every_node_gets_its_turn_however_long_the_pauses_are() {
        let mut router = router();
        let mut asked = Vec::new();
        for attempt in 0..6 {
            let now = at(attempt * 160);
            let node = router.choose(now, &[]).unwrap();
            router.heard(node, now);
            router.detour(node, now);
            asked.push(node.port());
        }
        assert_eq!(asked, [1, 2, 3, 1, 2, 3]);
    }

    #[test]
    fn who_answered_stays_preferred_until_it_fails() {
        let mut router = router();
        router.heard(address(2), at(0));
        assert_eq!(router.choose(at(1), &[]), Some(address(2)));
        router.heard(address(3), at(1));
        assert_eq!(router.choose(at(1), &[]), Some(address(2)));
        router.detour(address(2), at(2));
        assert_eq!(router.choose(at(3), &[]), Some(address(1)));
        assert!(router.is_avoided(address(2), at(3)));
        assert!(!router.is_avoided(address(2), at(200)));
    }

    #[test]
    fn a_leader_outside_the_endpoints_can_be_preferred_and_is_left_when_silent() {
        let mut router = router();
        assert!(!router.is_fresh(address(9), at(0)));
        router.heard(address(9), at(0));
        router.prefer(address(9));
        assert!(router.is_fresh(address(9), at(1)));
        assert_eq!(router.choose(at(1), &[]), Some(address(9)));
        router.silent(address(9), at(2));
        assert_eq!(router.choose(at(3), &[]), Some(address(1)));
        assert!(!router.is_fresh(address(9), at(3)));
    }

    #[test]
    fn a_name_with_a_silent_address_is_looked_up_again() {
        let mut router = router();
        router.silent(address(1), at(0));
        assert!(router.has_silent_address(0));
        assert!(!router.has_silent_address(1));
        router.set_addresses(0, vec![address(7)]);
        assert!(!router.has_silent_address(0));
        assert_eq!(router.choose(at(1), &[]), Some(address(7)));
    }

    #[test]
    fn without_an_address_there_is_no_node_to_ask() {
        assert_eq!(Router::new(2).choose(at(0), &[]), None);
    }
}
