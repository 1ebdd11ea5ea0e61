//! TLS for connections: the certificate of the port, and its replacement while the port serves.
//!
//! This module knows neither requests nor files.

pub(crate) mod certificates;
pub(crate) mod clients;
pub(crate) mod tls_rules;

use std::fmt;
use std::io;
use std::sync::Arc;

use kv_x509::{Certificate, Refusal, provider};
use parking_lot::RwLock;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;

use self::certificates::{DAMAGED_CERTIFICATE, certificates, ec_key, private_key};
use self::clients::ClientAuthorities;
use self::tls_rules::TlsRules;

/// Certificate chain and private key, as they stand in their files: in PEM format, or one each in DER format.
#[derive(Clone, PartialEq, Eq)]
pub struct Tls {
    /// Certificate of this port, followed by those of its issuers.
    pub certificate: Vec<u8>,
    /// Private key, which must not be encrypted.
    pub key: Vec<u8>,
}

/// Reason why a port cannot serve with a certificate and a key. The text continues a sentence that begins
/// with the name of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsError {
    /// The certificate is the reason.
    Certificate(String),
    /// The key is the reason.
    Key(String),
}

/// Certificate with which a port serves. A new one counts for new connections.
#[derive(Debug)]
pub struct ServedCertificate(RwLock<Arc<CertifiedKey>>);

impl Tls {
    /// Checks that a port can serve with the certificate and the key.
    ///
    /// # Errors
    /// Fails if one of them cannot be read, or if they do not belong together.
    pub fn check(&self) -> Result<(), TlsError> {
        self.pair().map(drop)
    }

    /// Returns why clients refuse the certificate at a time in milliseconds since 1970: it has expired, or is
    /// not valid yet. The text continues a sentence that begins with the name of the file.
    pub fn untimely(&self, wall_ms: u64) -> Option<&'static str> {
        let chain = certificates(&self.certificate).ok()?;
        match Certificate::decode(chain.first()?).ok()?.check_dates(wall_ms).err()? {
            Refusal::NotYetValid => Some("has a certificate that is not valid yet"),
            _ => Some("has a certificate that has expired"),
        }
    }

    pub(crate) fn pair(&self) -> Result<CertifiedKey, TlsError> {
        let chain = certificates(&self.certificate).map_err(TlsError::Certificate)?;
        let key = private_key(&self.key).map_err(TlsError::Key)?;
        let completed = chain.iter().filter_map(|certificate| ec_key::with_public_part(&key, certificate));
        let mut forms = std::iter::once(key.clone_key()).chain(completed);
        let key = forms.find_map(|form| provider().key_provider.load_private_key(form).ok()).ok_or_else(|| {
            let problem = "has no private key that TLS can use here: RSA with 2048 to 4096 bits, ECDSA with \
                           the curve P-256 or P-384, or Ed25519";
            TlsError::Key(problem.to_owned())
        })?;

        for (index, der) in chain.iter().enumerate() {
            let certificate = Certificate::decode(der)
                .map_err(|_| TlsError::Certificate(DAMAGED_CERTIFICATE.to_owned()))?;
            if key.public_key().is_some_and(|public| public != *certificate.key()) {
                continue;
            }
            if index > 0 {
                let problem = "must begin with the certificate of this port; those of its issuers follow";
                return Err(TlsError::Certificate(problem.to_owned()));
            }
            return Ok(CertifiedKey::new(chain, key));
        }
        Err(TlsError::Key("does not belong to the certificate".to_owned()))
    }
}

/// Shows no secrets.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        let message = match error {
            TlsError::Certificate(problem) => format!("the TLS certificate {problem}"),
            TlsError::Key(problem) => format!("the TLS key {problem}"),
        };
        Self::new(io::ErrorKind::InvalidInput, message)
    }
}

impl ServedCertificate {
    /// Creates the certificate of a port.
    ///
    /// # Errors
    /// As [`Tls::check`].
    pub fn new(tls: &Tls) -> Result<Self, TlsError> {
        Ok(Self(RwLock::new(Arc::new(tls.pair()?))))
    }

    /// Serves new connections with another certificate and key. Open ones keep theirs.
    ///
    /// # Errors
    /// As [`Tls::check`]. The port serves with the earlier ones then.
    pub fn replace(&self, tls: &Tls) -> Result<(), TlsError> {
        let pair = Arc::new(tls.pair()?);
        *self.0.write() = pair;
        Ok(())
    }

    /// Returns the time at which the certificate or one of its issuers expires, in seconds since 1970.
    pub(crate) fn expiry(&self) -> Option<u64> {
        let served = self.0.read();
        served.cert.iter().filter_map(|der| Some(Certificate::decode(der).ok()?.expiry())).min()
    }
}

impl ResolvesServerCert for ServedCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read()))
    }
}

/// Creates the acceptor of TLS connections. It asks clients for a certificate if there are `authorities`.
pub(crate) fn acceptor(
    certificate: Arc<ServedCertificate>,
    authorities: Option<Arc<ClientAuthorities>>,
    rules: &TlsRules,
) -> io::Result<TlsAcceptor> {
    let config = ServerConfig::builder_with_provider(rules.provider().into())
        .with_protocol_versions(&rules.versions());
    let config = config.map_err(io::Error::other)?;
    let config = match authorities {
        Some(authorities) => config.with_client_cert_verifier(authorities),
        None => config.with_no_client_auth(),
    };
    let mut config = config.with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}
