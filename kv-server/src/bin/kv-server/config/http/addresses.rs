//! The settings `http` and `http_metrics`: lists of addresses to listen on.

use std::net::SocketAddr;

use anyhow::bail;
use kv_http::{Access, Address};

use crate::config::urls::ListenUrl;

/// Checks the addresses for clients. One without a scheme has TLS if the port `has_certificate`.
pub(super) fn for_clients(urls: &[ListenUrl], has_certificate: bool) -> anyhow::Result<Vec<Address>> {
    list(urls, &[], |is_tls| match is_tls {
        None | Some(true) if has_certificate => Ok(Access::Tls),
        None | Some(false) => Ok(Access::Plain),
        Some(true) => bail!("has an address with https://, which needs --http-tls-cert and --http-tls-key"),
    })
}

/// Checks the addresses for metrics and probes. They must differ from those for `clients`.
pub(super) fn for_monitoring(
    urls: &[ListenUrl],
    clients: &[Address],
    has_certificate: bool,
) -> anyhow::Result<Vec<Address>> {
    list(urls, clients, |is_tls| match is_tls {
        None | Some(false) => Ok(Access::Monitoring),
        Some(true) if has_certificate => Ok(Access::MonitoringTls),
        Some(true) => {
            bail!("has an address with https://, which needs --http with --http-tls-cert and --http-tls-key")
        }
    })
}

/// Checks that the addresses can be opened together. `access` interprets [`ListenUrl::is_tls`].
fn list(
    urls: &[ListenUrl],
    taken: &[Address],
    access: impl Fn(Option<bool>) -> anyhow::Result<Access>,
) -> anyhow::Result<Vec<Address>> {
    let mut addresses: Vec<Address> = Vec::new();
    for &ListenUrl { socket, is_tls } in urls {
        let access = access(is_tls)?;
        // Otherwise, the system would refuse the second one as if another program used it.
        if let Some(other) = taken.iter().chain(&addresses).find(|other| overlap(other.socket, socket)) {
            bail!("has {socket}, which overlaps with this node's address {}", other.socket);
        }
        addresses.push(Address { socket, access });
    }
    Ok(addresses)
}

/// Returns whether a process cannot listen on both addresses.
fn overlap(first: SocketAddr, second: SocketAddr) -> bool {
    // `[::]` includes the addresses of IPv4.
    let includes =
        |all: SocketAddr, one: SocketAddr| all.ip().is_unspecified() && (all.is_ipv6() || one.is_ipv4());
    first.port() == second.port() && (first == second || includes(first, second) || includes(second, first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn for_clients(text: &str, has_certificate: bool) -> anyhow::Result<Vec<Address>> {
        super::for_clients(&ListenUrl::parse_list(text, "")?, has_certificate)
    }

    fn for_monitoring(text: &str, clients: &[Address]) -> anyhow::Result<Vec<Address>> {
        super::for_monitoring(&ListenUrl::parse_list(text, "")?, clients, false)
    }

    #[test]
    fn an_address_has_tls_by_its_scheme_or_by_the_certificate() {
        let accesses = |text, has_certificate| -> Vec<Access> {
            for_clients(text, has_certificate).unwrap().iter().map(|address| address.access).collect()
        };
        let text = "http://127.0.0.1:2379/, https://127.0.0.2:2379,[::1]:2379,";
        assert_eq!(accesses(text, true), [Access::Plain, Access::Tls, Access::Tls]);
        assert_eq!(accesses("0.0.0.0:2379,[::1]:2379", false), [Access::Plain; 2]);
    }

    #[test]
    fn a_wrong_list_is_refused_with_its_reason() {
        let clients = for_clients("127.0.0.1:2379", false).unwrap();
        for (parsed, expected) in [
            (for_clients("https://127.0.0.1:2379", false), "needs --http-tls-cert"),
            (for_clients("unix://kv.sock", false), "must be http or https"),
            (
                for_clients("127.0.0.1:2379,node1:2379", false),
                "has a mistake in address 2, which must be IP:PORT",
            ),
            (for_clients("127.0.0.1:2379,http://127.0.0.1:2379", true), "overlaps"),
            (for_clients("0.0.0.0:2379,[::]:2379", false), "overlaps"),
            (for_clients(",", false), "at least one"),
            (for_monitoring("0.0.0.0:2379", &clients), "overlaps with this node's address 127.0.0.1:2379"),
            (for_monitoring("https://127.0.0.1:2381", &clients), "needs --http with --http-tls-cert"),
        ] {
            let error = parsed.unwrap_err().to_string();
            assert!(error.contains(expected), "{error:?} lacks {expected:?}");
        }
    }
}
