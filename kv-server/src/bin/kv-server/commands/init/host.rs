//! Hosts and addresses as operators type them. They end up in file names, settings, certificates and shell commands, so
//! only real host names and IP addresses pass.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use anyhow::{Context as _, ensure};

/// Name in lower case, or IP address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Name(String),
    Ip(IpAddr),
}

impl Host {
    /// Returns the IP address, if it is known without a lookup.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(ip) => Some(*ip),
            Self::Name(name) => (name == "localhost").then_some(Ipv4Addr::LOCALHOST.into()),
        }
    }

    /// Returns whether this is the machine on which the command runs.
    pub(super) fn is_loopback(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Returns the host as it is written before a colon: an IPv6 address has brackets.
    pub(super) fn bracketed(&self) -> String {
        match self {
            Self::Ip(IpAddr::V6(ip)) => format!("[{ip}]"),
            other => other.to_string(),
        }
    }
}

impl FromStr for Host {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let text = text.trim();
        ensure!(!text.is_empty(), "is empty: put either spaces or commas between the hosts");
        let bare = text.strip_circumfix('[', ']').unwrap_or(text);
        if let Ok(ip) = bare.parse::<IpAddr>() {
            ensure!(!ip.is_unspecified() && !ip.is_multicast(), "must be the address of one machine");
            return Ok(Self::Ip(ip));
        }
        let name = text.trim_suffix('.').to_ascii_lowercase();
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        // A name that ends with a number is a mistyped IP address.
        let top = name.rsplit('.').next().unwrap_or_default();
        let is_name = name.len() <= 253
            && name.split('.').all(is_label)
            && !top.bytes().all(|byte| byte.is_ascii_digit());
        ensure!(is_name, FORM);
        Ok(Self::Name(name))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Ip(ip) => ip.fmt(f),
        }
    }
}

/// Host with a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: Host,
    pub(super) port: u16,
}

impl FromStr for Address {
    type Err = anyhow::Error;

    /// Parses `HOST:PORT`, or `HOST` for the usual UDP port.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        ensure!(!text.contains(['/', '@']), FORM);
        let whole = text.parse::<Host>();
        // The colons of an IPv6 address separate no port.
        let Some((host, port)) = text.trim().rsplit_once(':').filter(|_| whole.is_err()) else {
            return Ok(Self { host: whole?, port: PORT_DEFAULT });
        };
        let host = host.parse()?;
        let port = port.parse().ok().filter(|port| *port > 0).context("must have a port from 1 to 65535")?;
        Ok(Self { host, port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host.bracketed(), self.port)
    }
}

const PORT_DEFAULT: u16 = 7301;
const FORM: &str = "must be a host name or an IP address, as in kv1.example.org or 10.0.0.1";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_pass_and_each_has_one_spelling() {
        for (text, address) in [
            ("KV1.Example.org.", "kv1.example.org:7301"),
            (" kv_1:9 ", "kv_1:9"),
            ("10.0.0.1", "10.0.0.1:7301"),
            ("fd00:0::1", "[fd00::1]:7301"),
            ("[fd00::1]", "[fd00::1]:7301"),
            ("[fd00::1]:9", "[fd00::1]:9"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), address);
        }
        let wrong =
            ["", "..", "a/b", "-a", "a b", "a\"", "me@a", "https://a", "10.0.0.256", "0.0.0.0", "::", "a:0"];
        for text in wrong {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
