//! Restrictions of TLS, as etcd's flags set them.

use kv_x509::provider;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// Restrictions of TLS. The default has none.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TlsRules {
    /// TLS 1.2 is allowed.
    pub has_tls_1_2: bool,
    /// TLS 1.3 is allowed.
    pub has_tls_1_3: bool,
    /// Cipher suites that are allowed with TLS 1.2, by their standard names. Empty for all.
    pub suites: Vec<String>,
    /// The common name in the certificate of a client is its user. Otherwise a certificate only lets it in.
    pub has_certificate_users: bool,
}

impl Default for TlsRules {
    fn default() -> Self {
        Self { has_tls_1_2: true, has_tls_1_3: true, suites: Vec::new(), has_certificate_users: true }
    }
}

impl TlsRules {
    /// Returns whether any cipher suite is left.
    pub fn has_usable_suite(&self) -> bool {
        !self.provider().cipher_suites.is_empty()
    }

    /// Returns the algorithms, with only the allowed cipher suites.
    pub(crate) fn provider(&self) -> CryptoProvider {
        let mut provider = CryptoProvider::clone(&provider());
        provider.cipher_suites.retain(|suite| self.allows(*suite));
        provider
    }

    /// Returns the versions for which a cipher suite is left.
    pub(crate) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let suites = self.provider().cipher_suites;
        let is_left =
            |version: &&SupportedProtocolVersion| suites.iter().any(|suite| suite.version() == *version);
        [&TLS13, &TLS12].into_iter().filter(is_left).collect()
    }

    fn allows(&self, suite: SupportedCipherSuite) -> bool {
        if suite.tls13().is_some() {
            return self.has_tls_1_3;
        }
        let is_listed = self.suites.iter().any(|name| suite.suite().as_str() == Some(name));
        self.has_tls_1_2 && (self.suites.is_empty() || is_listed)
    }
}
