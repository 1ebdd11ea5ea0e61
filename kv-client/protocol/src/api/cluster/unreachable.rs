//! Likely cause why one member does not answer another. A [`Status`] has it among its counters.

use std::fmt;

use crate::api::Status;

/// Likely cause why a member does not answer. The numbers are those in the counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreachable {
    /// Nothing comes back.
    Silent = 1,
    /// Its host name has no address.
    Unresolved = 2,
    /// Only TCP is answered.
    UdpBlocked = 3,
    /// Only small datagrams are answered.
    Mtu = 4,
    /// Only datagrams that need no key are answered.
    OtherKey = 5,
    /// One side refuses the peer certificate of the other.
    Certificate = 6,
    /// The local firewall fails the sends.
    Forbidden = 7,
    /// The machine has no route to it.
    NoRoute = 8,
    /// Sends fail for another reason.
    NotSent = 9,
    /// ICMP refuses the datagrams, as it also does for a member that is down.
    Refused = 10,
    /// Its answers come from another address.
    OtherSource = 11,
    /// It answers other ports of the machine, but not that of the node.
    OwnPort = 12,
}

impl Unreachable {
    const ALL: [Self; 12] = [
        Self::Silent,
        Self::Unresolved,
        Self::UdpBlocked,
        Self::Mtu,
        Self::OtherKey,
        Self::Certificate,
        Self::Forbidden,
        Self::NoRoute,
        Self::NotSent,
        Self::Refused,
        Self::OtherSource,
        Self::OwnPort,
    ];

    /// Returns the counter that says this about a node.
    pub fn counter(self, node: u64) -> (String, u64) {
        (name(node), self as u64)
    }

    /// Returns why the node with this status does not reach `node`, if it knows a cause.
    pub fn of(status: &Status, node: u64) -> Option<Self> {
        let (_, number) = status.counters.iter().find(|(counter, _)| *counter == name(node))?;
        Self::ALL.into_iter().find(|cause| *cause as u64 == *number)
    }
}

fn name(node: u64) -> String {
    format!("unreachable_{node}")
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Silent => "it is not running, or a firewall has blocked its UDP port",
            Self::Unresolved => "its host name has no address",
            Self::UdpBlocked => {
                "its port is open for TCP but not for UDP, so a firewall blocks UDP, or etcd still runs there"
            }
            Self::Mtu => "only small packets reach it, so raise the MTU of the path to at least 1280",
            Self::OtherKey => "it is running, but the handshake fails: it was started with another key, only one side has a key, or the MTU of the return path is too small",
            Self::Certificate => "a peer certificate is refused, and the log says why",
            Self::Forbidden => "the local firewall refuses to send UDP there",
            Self::NoRoute => "there is no route to it",
            Self::NotSent => "the sends fail, and the sender's log says why",
            Self::Refused => "nothing listens at that UDP port, or a firewall rejects it",
            Self::OwnPort => "it answers other source ports but not the node's own, which suggests stale NAT entries in both directions",
            Self::OtherSource => "its answers come from another address, which the caller's log names",
        })
    }
}
