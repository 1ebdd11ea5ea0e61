//! Addresses of nodes: `host:port` as given by the user.

use std::fmt;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::str::FromStr;

use rpc_core::driver::names::Resolver;
use rpc_core::runtime::BoxFuture;

/// One `host:port`; the host is a name, an IPv4 address, or an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    text: String,
    literal: Option<SocketAddr>,
}

impl Endpoint {
    /// Returns the address, if the host is an IP address.
    pub fn literal(&self) -> Option<SocketAddr> {
        self.literal
    }

    /// Returns the text as given by the user.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { text: address.to_string(), literal: Some(address) }
    }
}

impl FromStr for Endpoint {
    type Err = BadEndpoint;

    fn from_str(text: &str) -> Result<Self, BadEndpoint> {
        let bad = |why| BadEndpoint { why };
        if let Ok(address) = text.parse::<SocketAddr>() {
            return if address.port() == 0 { Err(bad("the port is 0")) } else { Ok(address.into()) };
        }
        if text.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok() {
            return Err(bad("an IPv6 address needs brackets and a port: [ADDRESS]:PORT"));
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(|| bad("no port: expected host:port"))?;
        match port.parse::<u16>() {
            Ok(0) => return Err(bad("the port is 0")),
            Ok(_) => {}
            Err(_) => return Err(bad("the port is not a number up to 65535")),
        }
        let is_name = !host.is_empty()
            && host.len() <= NAME_LENGTH_MAX
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name {
            return Err(bad("the host is neither a name nor an IP address"));
        }
        Ok(Self { text: text.to_owned(), literal: None })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Error for a text that is not an endpoint. It omits the text, which may be a URL with a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("bad address: {why}")]
pub struct BadEndpoint {
    why: &'static str,
}

/// Resolver that always fails, for clients that use only IP addresses.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoNames;

impl Resolver for NoNames {
    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            let message =
                format!("`{name}` is not an IP address with a port, and names are not resolved here");
            Err(io::Error::new(io::ErrorKind::Unsupported, message))
        })
    }
}

/// Maximum length of a host name (RFC 1035, section 2.3.4).
const NAME_LENGTH_MAX: usize = 253;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_endpoints() {
        for text in ["127.0.0.1:7301", "[::1]:7301", "node1:7301", "a.b-c_d.example:1"] {
            assert_eq!(text.parse::<Endpoint>().map(|endpoint| endpoint.to_string()), Ok(text.to_owned()));
        }
        assert!("127.0.0.1:7301".parse::<Endpoint>().unwrap().literal().is_some());
        assert!("node1:7301".parse::<Endpoint>().unwrap().literal().is_none());
    }

    #[test]
    fn what_is_no_endpoint_is_refused_and_not_repeated() {
        let long = format!("{}:1", "a".repeat(254));
        let texts =
            ["", "node1", "node1:", "node1:0", "node1:65536", ":7301", "no de:1", "::1:7301", "127.0.0.1:0"];
        for text in texts.into_iter().chain([long.as_str(), "user:secret@node1:7301"]) {
            let error = text.parse::<Endpoint>().unwrap_err().to_string();
            assert!(error.starts_with("bad address: ") && !error.contains("secret"), "{error}");
        }
        for text in ["::1", "::1:7301", "[::1]"] {
            let error = text.parse::<Endpoint>().unwrap_err().to_string();
            assert!(error.contains("[ADDRESS]:PORT"), "{error}");
        }
    }
}
