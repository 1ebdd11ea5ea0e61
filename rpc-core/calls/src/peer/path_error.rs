//! Known causes why a peer does not answer.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

/// Cause why datagrams do not get to a peer and back. The texts are those of the operating system.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// A send failed for lack of permission.
    #[error("the local firewall refuses to send UDP there: {0}")]
    Forbidden(String),
    /// A send failed for lack of a route.
    #[error("there is no route to it: {0}")]
    NoRoute(String),
    /// A send failed for another reason.
    #[error("datagrams cannot be sent there: {0}")]
    NotSent(String),
    /// ICMP reports that the port is closed.
    #[error("nothing listens at that UDP port, or a firewall rejects it: {0}")]
    Refused(String),
    /// ICMP reports that the host cannot be reached.
    #[error("the host is down, or a router or firewall rejects it: {0}")]
    Unreachable(String),
    /// The answer to the setup came from this address.
    #[error("its answers come from another address, {0}: use that one, or correct the NAT rule")]
    OtherSource(SocketAddr),
}

impl PathError {
    /// Converts the error of a send.
    pub(super) fn of_send(error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::PermissionDenied => Self::Forbidden(error.to_string()),
            ErrorKind::NetworkUnreachable | ErrorKind::HostUnreachable => Self::NoRoute(error.to_string()),
            // Linux reports a blackhole route in this way.
            ErrorKind::InvalidInput => Self::NotSent(format!("{error}, as behind a blackhole route")),
            _ => Self::NotSent(error.to_string()),
        }
    }

    /// Converts an error that ICMP has brought.
    pub(super) fn of_probe(error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::Refused(error.to_string()),
            _ => Self::Unreachable(error.to_string()),
        }
    }

    pub(super) const fn is_of_probe(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Unreachable(_))
    }

    /// Returns the time for which the error is believed, unless it happens again.
    pub(super) const fn lifetime(&self) -> Duration {
        // Hosts limit their ICMP messages, so some probes get none. Every retransmission repeats the other errors.
        Duration::from_secs(if self.is_of_probe() { 15 } else { 2 })
    }
}
