//! URLs in etcd's flags. Errors continue a sentence that begins with the flag.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use anyhow::{Context as _, bail};

use crate::config::urls::{ClientUrl, ListenUrl};

/// `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) is_tls: bool,
    /// Name or IP address. An IPv6 address has its brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl Url {
    pub(super) fn localhost(port: u16) -> Self {
        Self { is_tls: false, host: "localhost".to_owned(), port }
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let (is_tls, address) = match text.split_once("://") {
            Some(("http", address)) => (false, address),
            Some(("https", address)) => (true, address),
            // kops reads a backup with one member on such a peer URL. UDP needs a port, and any will do.
            Some(("unix", _)) => return Ok(Self::localhost(0)),
            Some(("unixs", _)) => return Ok(Self { is_tls: true, ..Self::localhost(0) }),
            _ => bail!("has a URL that must begin with http:// or https://"),
        };
        // It would become part of the host, which is logged and shown to clients.
        if address.contains('@') {
            bail!("has a URL that must not have a user or a password");
        }
        let parts = address.trim_end_matches('/').rsplit_once(':').filter(|(host, _)| !host.is_empty());
        let url = parts
            .and_then(|(host, port)| Some(Self { is_tls, host: host.to_owned(), port: port.parse().ok()? }));
        url.context("has a URL that must have a host and a port, and no path")
    }

    /// Parses URLs with commas between them. There is at least one.
    pub(super) fn parse_list(text: &str) -> anyhow::Result<Vec<Self>> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let urls = items.map(Self::parse).collect::<anyhow::Result<Vec<_>>>()?;
        if urls.is_empty() {
            bail!("must have at least one URL");
        }
        Ok(urls)
    }

    /// As [`Url::parse_list`], with the address to listen on for each URL.
    pub(super) fn parse_listeners(text: &str) -> anyhow::Result<Vec<Listener>> {
        Self::parse_list(text)?.into_iter().map(Self::into_listener).collect()
    }

    pub(super) fn into_listener(self) -> anyhow::Result<Listener> {
        let ip = if self.host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { self.ip() };
        let ip = ip.with_context(|| format!("has `{self}`, which must have an IP address or localhost"))?;
        Ok(Listener { ip, url: self })
    }

    fn ip(&self) -> Option<IpAddr> {
        match self.host.strip_circumfix('[', ']') {
            Some(host) => host.parse().ok().map(IpAddr::V6),
            None => self.host.parse().ok().map(IpAddr::V4),
        }
    }

    /// Returns the URL with loopback in the place of `0.0.0.0` or `[::]`. Fixtures advertise these, and a
    /// connection to them reaches loopback.
    pub(super) fn reachable(&self) -> Self {
        let host = match self.ip().filter(IpAddr::is_unspecified) {
            Some(IpAddr::V4(_)) => Ipv4Addr::LOCALHOST.to_string(),
            Some(IpAddr::V6(_)) => format!("[{}]", Ipv6Addr::LOCALHOST),
            None => self.host.clone(),
        };
        Self { host, ..*self }
    }

    /// Returns `HOST:PORT`.
    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme(), self.address())
    }
}

/// URL to listen on.
#[derive(Clone, Debug)]
pub(super) struct Listener {
    pub(super) url: Url,
    pub(super) ip: IpAddr,
}

impl Listener {
    pub(super) fn localhost(port: u16) -> Self {
        Self { url: Url::localhost(port), ip: Ipv4Addr::LOCALHOST.into() }
    }

    /// Returns the listener with `[::]` in the place of `0.0.0.0`, if the machine has IPv6. Go listens like that.
    pub(super) fn for_both_versions(self) -> Self {
        let is_widened =
            self.ip == Ipv4Addr::UNSPECIFIED && UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
        Self { ip: if is_widened { Ipv6Addr::UNSPECIFIED.into() } else { self.ip }, ..self }
    }

    pub(super) fn address(&self) -> SocketAddr {
        (self.ip, self.url.port).into()
    }
}

impl From<&Listener> for ListenUrl {
    fn from(listener: &Listener) -> Self {
        Self { socket: listener.address(), is_tls: Some(listener.url.is_tls) }
    }
}

impl From<&Url> for ClientUrl {
    fn from(url: &Url) -> Self {
        Self { is_tls: url.is_tls, is_unix: false, address: url.reachable().address() }
    }
}

/// Returns the URL in `text` if it begins with `unix://` or `unixs://`. As in etcd, `HOST:PORT` is then the name of a file.
pub(super) fn unix_url(text: &str) -> Option<ClientUrl> {
    let (scheme, path) = text.split_once("://").filter(|(scheme, _)| ["unix", "unixs"].contains(scheme))?;
    Some(ClientUrl { is_tls: scheme == "unixs", is_unix: true, address: path.to_owned() })
}
