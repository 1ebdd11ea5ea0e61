//! Certificates that an operator has listed as trusted.

use tokio_rustls::rustls::pki_types::{CertificateDer, TrustAnchor};

use crate::certificate::Certificate;
use crate::path::{Purpose, Search, Verified};
use crate::refusal::Refusal;

/// Content of a CA file. Each certificate in it is trusted itself, but signs others only as far as its own fields allow.
#[derive(Debug)]
pub struct Authorities(Vec<Certificate>);

impl Authorities {
    /// Decodes the certificates of a CA file.
    ///
    /// # Errors
    /// Fails if any of them is malformed, as etcd does.
    pub fn new(listed: &[CertificateDer<'_>]) -> Result<Self, Refusal> {
        decode_all(listed).map(Self)
    }

    /// Decodes a bundle such as the system's, and skips malformed certificates.
    pub fn from_bundle(listed: &[CertificateDer<'_>]) -> Self {
        Self(listed.iter().filter_map(|der| Certificate::decode(der).ok()).collect())
    }

    /// Converts authorities that are built into the program.
    ///
    /// # Errors
    /// Fails if any of them is malformed.
    pub fn from_anchors(anchors: &[TrustAnchor<'_>]) -> Result<Self, Refusal> {
        anchors.iter().map(Certificate::from_anchor).collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether nothing is trusted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the time at which the first of them expires, in seconds since 1970.
    pub fn expiry(&self) -> Option<u64> {
        self.0.iter().map(Certificate::expiry).min()
    }

    /// Verifies a certificate, followed by intermediates in any order, at a time in milliseconds since 1970.
    ///
    /// # Errors
    /// Fails unless it is listed, or has a valid path to a listed certificate.
    pub fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        purpose: Purpose,
        wall_ms: u64,
    ) -> Result<Verified, Refusal> {
        let chain = decode_all(chain)?;
        let (leaf, intermediates) = chain.split_first().ok_or(Refusal::Missing)?;
        Search::new(&self.0, intermediates, purpose, wall_ms).verify(leaf)
    }

    /// Returns whether a certificate in `other`, or one that it signs, can pass as a client here too. `known` has
    /// further intermediates that may link the two.
    pub fn admit_clients_of(&self, other: &Self, known: &[CertificateDer<'_>], wall_ms: u64) -> bool {
        let mut intermediates = Self::from_bundle(known).0;
        intermediates.extend_from_slice(&other.0);
        let search = || Search::new(&self.0, &intermediates, Purpose::Client, wall_ms);
        other.0.iter().any(|theirs| {
            let signs_alike =
                |ours: &Certificate| ours.has_same_owner(theirs) && search().check_issuer(ours, true).is_ok();
            self.0.iter().any(signs_alike) || search().verify(theirs).is_ok()
        })
    }
}

fn decode_all(certificates: &[CertificateDer<'_>]) -> Result<Vec<Certificate>, Refusal> {
    certificates.iter().map(|der| Certificate::decode(der)).collect()
}
