//! Certificates of clients: the authorities that sign them, and what a connection proves with one.
//!
//! A TLS handshake accepts any certificate whose key the client has. It is judged afterwards, because then a
//! refusal is an answer with its reason, a client with a token may still be let in, and a resumed session is
//! judged again.

pub(crate) mod refusal_log;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use kv_x509::{Authorities, Certificate, Possession, Purpose, Refusal, Restrictions};
use parking_lot::RwLock;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use self::refusal_log::{RefusalLog, shown_name};
use super::certificates::authorities;

/// Authorities that sign the certificates of clients. New ones count for new connections.
#[derive(Debug)]
pub struct ClientAuthorities {
    trusted: RwLock<Arc<Authorities>>,
    restrictions: RwLock<Restrictions>,
    refusals: RefusalLog,
}

/// Certificate that the client of a connection has shown. Its requests carry it as an extension.
#[derive(Clone, Debug)]
pub(crate) enum ClientCertificate {
    /// One of the authorities has signed it, and it is valid. It has the common name of its owner, if there is one.
    Trusted(Option<Arc<str>>),
    /// It proves nothing. The text continues a sentence that begins with the certificate.
    Refused(&'static str),
}

impl ClientAuthorities {
    /// Reads the certificates of the authorities from the content of a file: in PEM format, or one in DER
    /// format.
    ///
    /// # Errors
    /// Fails if the file has no certificate, or one that cannot be read. The text continues a sentence that
    /// begins with the name of the file.
    pub fn new(file: &[u8]) -> Result<Self, String> {
        let trusted = RwLock::new(Arc::new(authorities(file)?));
        Ok(Self { trusted, restrictions: RwLock::default(), refusals: RefusalLog::default() })
    }

    /// Trusts other authorities on new connections. Open ones are not judged again.
    ///
    /// # Errors
    /// As [`ClientAuthorities::new`]. The earlier authorities remain then.
    pub fn replace(&self, file: &[u8]) -> Result<(), String> {
        let trusted = Arc::new(authorities(file)?);
        *self.trusted.write() = trusted;
        Ok(())
    }

    /// Refuses some certificates of these authorities on new connections.
    pub fn restrict(&self, restrictions: Restrictions) {
        *self.restrictions.write() = restrictions;
    }

    /// Judges the certificate that a client has shown, followed by those of its issuers, at a time in
    /// milliseconds since 1970. Returns `None` if there is no certificate.
    pub(crate) fn judge(&self, chain: &[CertificateDer<'_>], wall_ms: u64) -> Option<ClientCertificate> {
        match self.verify(chain, wall_ms) {
            Ok(leaf) => Some(ClientCertificate::Trusted(leaf.common_name().map(Arc::from))),
            Err(Refusal::Missing) => None,
            Err(refusal) => Some(ClientCertificate::Refused(self.refuse(chain, refusal, wall_ms))),
        }
    }

    fn verify(&self, chain: &[CertificateDer<'_>], wall_ms: u64) -> Result<Certificate, Refusal> {
        let leaf = self.trusted().verify(chain, Purpose::Client, wall_ms)?.leaf;
        self.restrictions.read().check(&leaf, chain)?;
        Ok(leaf)
    }

    /// Logs a refusal, and returns its text.
    fn refuse(&self, chain: &[CertificateDer<'_>], refusal: Refusal, wall_ms: u64) -> &'static str {
        let reason = match refusal {
            Refusal::UnknownIssuer => {
                "is not signed by an authority that this port trusts (--http-client-ca)"
            }
            other => other.text(),
        };
        if let Some(skipped) = self.refusals.admit(reason, wall_ms) {
            tracing::warn!(name = ?shown_name(chain), skipped, "a client certificate is refused: it {reason}");
        }
        reason
    }

    /// Returns the time at which the first of the authorities expires, in seconds since 1970.
    pub(crate) fn expiry(&self) -> Option<u64> {
        self.trusted().expiry()
    }

    pub(crate) fn trusted(&self) -> Arc<Authorities> {
        Arc::clone(&self.trusted.read())
    }
}

/// Logs why a TLS handshake has failed. Connections that only break, as those of port checks do, are no refusals.
pub(crate) fn log_failed_handshake(address: SocketAddr, error: &io::Error, wall_ms: u64) {
    if let Some(refusal) = Refusal::behind(error) {
        if let Some(skipped) = REFUSALS.admit(refusal.text(), wall_ms) {
            tracing::warn!(%address, skipped, "a client certificate is refused: it {refusal}");
        }
        return;
    }
    let reason = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        None => return tracing::debug!(%address, %error, "TLS handshake failed"),
        Some(Error::AlertReceived(_)) => "the client ended it",
        Some(_) => "the client does not speak TLS as this port does",
    };
    if let Some(skipped) = REFUSALS.admit(reason, wall_ms) {
        tracing::warn!(%address, %error, skipped, "TLS handshake failed: {reason}");
    }
}

/// Logs that a request is refused for lack of a certificate. A connection without one is no refusal yet.
pub(crate) fn log_missing_certificate(wall_ms: u64) {
    if let Some(skipped) = REFUSALS.admit(Refusal::Missing.text(), wall_ms) {
        tracing::warn!(skipped, "a client certificate is refused: it {}", Refusal::Missing);
    }
}

static REFUSALS: LazyLock<RefusalLog> = LazyLock::new(RefusalLog::default);

/// The part of the handshake. It only makes sure that the client has the key of its certificate.
impl ClientCertVerifier for ClientAuthorities {
    fn client_auth_mandatory(&self) -> bool {
        Possession.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        Possession.root_hint_subjects()
    }

    /// Accepts any certificate: `judge` decides about it after the handshake.
    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Possession.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Possession.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        Possession.supported_verify_schemes()
    }
}
