//! Certificates of clients: the authorities that sign them, and what a connection proves with one.
//!
//! A TLS handshake accepts any certificate whose key the client has. It is judged afterwards, because then a
//! refusal is an answer with its reason, a client with a token may still be let in, and a resumed session is
//! judged again.

pub(crate) mod refusal_log;
pub(crate) mod restrictions;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};
use std::time::Duration;

use kv_x509::as_version_3;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage};

use self::refusal_log::RefusalLog;
use self::restrictions::Restrictions;
use crate::certificates::{DAMAGED_CERTIFICATE, certificates, common_name, first_expiry};

/// Authorities that sign the certificates of clients. New ones count for new connections.
#[derive(Debug)]
pub struct ClientAuthorities {
    trusted: RwLock<Arc<Trusted>>,
    restrictions: RwLock<Restrictions>,
    refusals: RefusalLog,
}

/// Content of the file of authorities.
#[derive(Debug)]
struct Trusted {
    listed: Vec<CertificateDer<'static>>,
    verifier: Arc<dyn ClientCertVerifier>,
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
        let trusted = RwLock::new(Trusted::read(file)?);
        Ok(Self { trusted, restrictions: RwLock::default(), refusals: RefusalLog::default() })
    }

    /// Trusts other authorities on new connections. Open ones are not judged again.
    ///
    /// # Errors
    /// As [`ClientAuthorities::new`]. The earlier authorities remain then.
    pub fn replace(&self, file: &[u8]) -> Result<(), String> {
        let trusted = Trusted::read(file)?;
        *self.trusted.write().unwrap_or_else(PoisonError::into_inner) = trusted;
        Ok(())
    }

    /// Refuses some certificates of these authorities on new connections.
    #[doc(hidden)]
    pub fn restrict(&self, restrictions: Restrictions) {
        *self.restrictions.write().unwrap_or_else(PoisonError::into_inner) = restrictions;
    }

    /// Judges the certificate that a client has shown, followed by those of its issuers, at a time in
    /// milliseconds since 1970. Returns `None` if there is no certificate.
    pub(crate) fn judge(&self, chain: &[CertificateDer<'_>], wall_ms: u64) -> Option<ClientCertificate> {
        let (certificate, issuers) = chain.split_first()?;
        let now = UnixTime::since_unix_epoch(Duration::from_millis(wall_ms));
        let Err(error) = self.trusted().verify(certificate, issuers, now) else {
            return Some(
                match self.restrictions.read().unwrap_or_else(PoisonError::into_inner).check(chain) {
                    Ok(()) => ClientCertificate::Trusted(common_name(certificate)),
                    Err(reason) => self.refuse(certificate, reason, wall_ms),
                },
            );
        };
        let reason = match error {
            Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            ) => "has expired",
            Error::InvalidCertificate(
                CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
            ) => "is not valid yet",
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                "is not signed by an authority that this port trusts (--http-client-ca)"
            }
            Error::InvalidCertificate(
                CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
            ) => "is not made for clients: its extendedKeyUsage must have clientAuth",
            _ if is_authority(certificate) => {
                "is that of an authority (CA:TRUE), and is not listed in --http-client-ca"
            }
            _ => "cannot be verified: it or one of its issuers has a form that TLS cannot use here",
        };
        tracing::debug!(%error, "a client certificate cannot be verified");
        Some(self.refuse(certificate, reason, wall_ms))
    }

    fn refuse(
        &self,
        certificate: &CertificateDer<'_>,
        reason: &'static str,
        wall_ms: u64,
    ) -> ClientCertificate {
        if let Some(skipped) = self.refusals.admit(reason, wall_ms) {
            // A stranger chooses the name.
            let name: String =
                common_name(certificate).unwrap_or_default().chars().take(NAME_SHOWN_MAX).collect();
            tracing::warn!(?name, skipped, "a client certificate is refused: it {reason}");
        }
        ClientCertificate::Refused(reason)
    }

    /// Returns the time at which the first of the authorities expires, in seconds since 1970.
    pub(crate) fn expiry(&self) -> Option<u64> {
        first_expiry(&self.trusted().listed)
    }

    fn trusted(&self) -> Arc<Trusted> {
        Arc::clone(&self.trusted.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Trusted {
    fn read(file: &[u8]) -> Result<Arc<Self>, String> {
        let listed = certificates(file)?;
        let mut roots = RootCertStore::empty();
        for certificate in &listed {
            roots.add(certificate.clone()).map_err(|_| DAMAGED_CERTIFICATE.to_owned())?;
        }
        let provider = kv_x509::provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.into()).build();
        let verifier = verifier.map_err(|error| format!("has certificates that cannot be used: {error}"))?;
        Ok(Arc::new(Self { listed, verifier }))
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let readable = as_version_3(certificate);
        match self.verifier.verify_client_cert(&readable, issuers, now) {
            Ok(_) => Ok(()),
            // Its key can sign certificates with any name, so it may as well be used directly.
            Err(_) if self.listed.iter().any(|listed| listed[..] == certificate[..]) => {
                check_listed(&readable, rfc5280::ID_KP_CLIENT_AUTH, now)
            }
            Err(error) => Err(error),
        }
    }
}

/// Checks a certificate that is itself listed as an authority, and so needs no issuer.
pub(crate) fn check_listed(
    certificate: &CertificateDer<'_>,
    purpose: ObjectIdentifier,
    now: UnixTime,
) -> Result<(), Error> {
    // This refuses critical extensions that are not known.
    ParsedCertificate::try_from(certificate)?;
    let certificate = Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let validity = certificate.tbs_certificate().validity();
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        return Err(CertificateError::Expired.into());
    }
    match certificate.tbs_certificate().get_extension::<ExtendedKeyUsage>() {
        Ok(None) => Ok(()),
        Ok(Some((_, purposes))) if purposes.0.contains(&purpose) => Ok(()),
        _ => Err(CertificateError::InvalidPurpose.into()),
    }
}

fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    let Ok(certificate) = Certificate::from_der(certificate) else { return false };
    let constraints = certificate.tbs_certificate().get_extension::<BasicConstraints>();
    matches!(constraints, Ok(Some((_, BasicConstraints { ca: true, .. }))))
}

/// Logs why a TLS handshake has failed. Connections that only break, as those of port checks do, are no refusals.
pub(crate) fn log_failed_handshake(address: SocketAddr, error: &io::Error, wall_ms: u64) {
    static REFUSALS: LazyLock<RefusalLog> = LazyLock::new(RefusalLog::default);
    let reason = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        None => return tracing::debug!(%address, %error, "TLS handshake failed"),
        Some(Error::InvalidCertificate(_)) => "the certificate of the client cannot be used",
        Some(Error::AlertReceived(_)) => "the client ended it",
        Some(_) => "the client does not speak TLS as this port does",
    };
    if let Some(skipped) = REFUSALS.admit(reason, wall_ms) {
        tracing::warn!(%address, %error, skipped, "TLS handshake failed: {reason}");
    }
}

/// Maximum number of characters of a common name in the log.
const NAME_SHOWN_MAX: usize = 64;

/// The part of the handshake. It only makes sure that the client has the key of its certificate.
impl ClientCertVerifier for ClientAuthorities {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Names no authorities: a client would keep back a certificate of others, and not learn why it is
    /// refused.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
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
        self.trusted().verifier.verify_tls12_signature(message, &as_version_3(certificate), signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trusted().verifier.verify_tls13_signature(message, &as_version_3(certificate), signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trusted().verifier.supported_verify_schemes()
    }
}
