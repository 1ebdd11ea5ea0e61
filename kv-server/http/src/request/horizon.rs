//! Split horizon: the URLs of a member that a client can use.
//!
//! A container has a name in its network, and a published port on the loopback address of its host. Each works on one
//! side only. Forwarding hides the address of a client, so its side is told by the address that it has dialled.

use std::net::IpAddr;

use hyper::Uri;
use hyper::http::request::Parts;
use hyper::http::uri::Authority;

use super::guard::given_host;

/// Side from which an address can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Horizon {
    Loopback,
    Network,
}

impl Horizon {
    /// Returns the side of a client, or `None` if its request does not tell.
    pub(crate) fn of_client(request: &Parts) -> Option<Self> {
        let dialled: Authority = given_host(request)?.parse().ok()?;
        // Old clients for Go send no address, and the placeholder of `conn::authority` has no port.
        dialled.port().map(|_| Self::of_host(dialled.host()))
    }

    /// Removes the URLs of the other side, unless none would be left.
    pub(crate) fn narrow(self, urls: &mut Vec<String>) {
        if urls.iter().any(|url| self.has(url)) {
            urls.retain(|url| self.has(url));
        }
    }

    fn has(self, url: &str) -> bool {
        url.parse::<Uri>().is_ok_and(|url| url.host().map(Self::of_host) == Some(self))
    }

    fn of_host(host: &str) -> Self {
        let is_local = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
            Err(_) => host.eq_ignore_ascii_case("localhost"),
        };
        if is_local { Self::Loopback } else { Self::Network }
    }
}
