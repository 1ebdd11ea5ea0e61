//! URLs in settings. Each error continues a sentence that begins with the setting.

#![cfg_attr(not(feature = "http"), expect(dead_code, reason = "only the HTTP port reads them"))]

use std::fmt;
use std::net::SocketAddr;

use anyhow::{anyhow, bail, ensure};
use raft_node::Profile;

use super::values::socket_address;

/// Address on which the HTTP port listens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListenUrl {
    pub(crate) socket: SocketAddr,
    /// `None` for an address without a scheme.
    pub(crate) is_tls: Option<bool>,
}

impl ListenUrl {
    /// Parses a list of at least one address. The error contains `example`.
    pub(crate) fn parse_list(text: &str, example: &str) -> anyhow::Result<Vec<Self>> {
        let mut urls = Vec::new();
        for (number, item) in (1..).zip(items(text)) {
            let (is_tls, socket) = match item.split_once("://") {
                None => (None, item),
                Some(("http", socket)) => (Some(false), socket.trim_end_matches('/')),
                Some(("https", socket)) => (Some(true), socket.trim_end_matches('/')),
                Some(_) => bail!("has a scheme that must be http or https"),
            };
            let socket = socket_address(socket, example).map_err(|problem| match text.contains(',') {
                true => anyhow!("has a mistake in address {number}, which {problem}"),
                false => problem,
            })?;
            urls.push(Self { socket, is_tls });
        }

        ensure!(!urls.is_empty(), "must have at least one IP:PORT, as in {example}");
        Ok(urls)
    }
}

/// URL at which clients reach the HTTP port.
#[derive(Clone, Debug)]
pub(crate) struct ClientUrl {
    pub(crate) is_tls: bool,
    pub(crate) is_unix: bool,
    /// `HOST:PORT`, or the path of a Unix socket.
    pub(crate) address: String,
}

impl ClientUrl {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        match text.trim_end_matches('/').split_once("://") {
            Some(("http", address)) => {
                Ok(Self { is_tls: false, is_unix: false, address: address.to_owned() })
            }
            Some(("https", address)) => {
                Ok(Self { is_tls: true, is_unix: false, address: address.to_owned() })
            }
            _ => bail!("must be a URL with a port, as in http://node1:2379"),
        }
    }

    pub(crate) fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or("", |(host, _)| host)
    }
}

impl fmt::Display for ClientUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_unix { "unix" } else { "http" };
        write!(f, "{scheme}{}://{}", if self.is_tls { "s" } else { "" }, self.address)
    }
}

/// Parses a list of at least one URL, with commas.
pub(super) fn list<T>(text: &str, parse: fn(&str) -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
    ensure!(items(text).next().is_some(), "must have at least one URL");
    items(text).map(parse).collect()
}

/// Checks that the URLs fit into the profile of a member.
pub(crate) fn check_size(urls: &[String]) -> anyhow::Result<()> {
    let size_max = Profile::URLS_SIZE_MAX;
    ensure!(urls.join(",").len() <= size_max, "must have at most {size_max} bytes");
    Ok(())
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}
