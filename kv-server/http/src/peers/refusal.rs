//! Causes for which a member's certificate is refused, and their log.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use kv_x509::Refusal;
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::tls::clients::refusal_log::{RefusalLog, shown_name};

/// Its text continues a sentence that begins with the certificate.
pub(super) enum PeerRefusal {
    /// It fails a check that all ports have.
    Invalid(Refusal),
    /// It has none of the hosts under which the member was called.
    Hosts(Vec<String>),
    /// It is not made for the address from which the member connects.
    Address(IpAddr),
    /// The lookups for that address did not finish in time.
    SlowLookup(IpAddr),
}

impl PeerRefusal {
    pub(super) fn log(&self, from: SocketAddr, chain: &[CertificateDer<'_>], wall_ms: u64) {
        static REFUSALS: LazyLock<RefusalLog> = LazyLock::new(RefusalLog::default);
        let kind = match self {
            Self::Invalid(refusal) => refusal.text(),
            Self::Hosts(_) => "hosts",
            Self::Address(_) => "address",
            Self::SlowLookup(_) => "lookup",
        };
        if let Some(skipped) = REFUSALS.admit(kind, wall_ms) {
            tracing::warn!(%from, name = ?shown_name(chain), skipped, "a peer certificate is refused: it {self}");
        }
    }
}

impl From<Refusal> for PeerRefusal {
    fn from(refusal: Refusal) -> Self {
        Self::Invalid(refusal)
    }
}

impl fmt::Display for PeerRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(Refusal::UnknownIssuer) => {
                f.write_str("is not signed by an authority in --peer-trusted-ca-file")
            }
            Self::Invalid(refusal) => refusal.fmt(f),
            Self::Hosts(hosts) => write!(f, "is not made for {}", hosts.join(" or ")),
            Self::Address(ip) => write!(
                f,
                "is not made for {ip}, from which it connects (see --peer-skip-client-san-verification)"
            ),
            Self::SlowLookup(ip) => {
                write!(f, "does not name {ip}, from which it connects, and DNS is too slow for its names")
            }
        }
    }
}
