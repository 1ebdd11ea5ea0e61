//! etcd's check that a member's certificate is made for the address from which it connects.

use std::net::IpAddr;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kv_x509::Certificate;
use rpc_core::runtime::Runtime;

use super::known::Known;

/// Returns whether a certificate has no hosts at all, or one that belongs to `ip`.
pub(super) async fn is_at(certificate: &Certificate, ip: IpAddr, known: &Known, runtime: &Runtime) -> bool {
    if !certificate.has_hosts() || certificate.is_valid_for(&ip.to_string()) {
        return true;
    }
    let names = certificate.dns_names();
    if names.is_empty() {
        return false;
    }

    // A reverse lookup returns only one name of an address, so wildcards are also tried on the hosts of the peer URLs.
    let is_covered = |host: &str| names.iter().any(|name| covers(name, host));
    let mut hosts = known.member_hosts();
    hosts.retain(|host| is_covered(host));
    for name in names.iter().filter(|name| !name.starts_with('*')) {
        // Unlike DNS, musl tells capitals from small letters in /etc/hosts.
        hosts.extend([name.clone(), name.to_ascii_lowercase()]);
    }
    hosts.dedup();
    hosts.truncate(LOOKUPS_MAX);

    // A name that does not exist may take long, and must not delay the one that does.
    let lookups: FuturesUnordered<_> = hosts.iter().map(|host| known.resolves_to(host, ip).boxed()).collect();
    lookups.push(async { name_of(ip, runtime).await.is_some_and(|host| is_covered(&host)) }.boxed());
    lookups.any(std::future::ready).await
}

/// Returns whether a name of a certificate covers a host. In this check, etcd lets a wildcard stand for several labels.
fn covers(name: &str, host: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    match name.strip_prefix('*') {
        Some(suffix) => suffix.starts_with('.') && host.ends_with(suffix) && host.parse::<IpAddr>().is_err(),
        None => name == host,
    }
}

async fn name_of(ip: IpAddr, runtime: &Runtime) -> Option<String> {
    runtime.on_thread("reverse lookup", move || dns_lookup::lookup_addr(&ip)).await?.ok()
}

/// Maximum number of names that are looked up for one certificate.
const LOOKUPS_MAX: usize = 64;
