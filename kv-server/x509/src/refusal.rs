//! Causes for which a certificate is refused.

use std::error::Error;
use std::io;
use std::sync::Arc;

use tokio_rustls::rustls::{self, CertificateError, OtherError};

/// Cause for which a certificate is refused. An *issuer* is any certificate above it, including the listed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "`Refusal::text` describes each variant")]
#[error("{}", self.text())]
pub enum Refusal {
    Missing,
    Malformed,
    Expired,
    NotYetValid,
    CriticalExtension,
    NotForClients,
    NotForServers,
    UnknownIssuer,
    BadSignature,
    UnsupportedAlgorithm,
    IssuerExpired,
    IssuerNotYetValid,
    IssuerCriticalExtension,
    IssuerNotAuthority,
    IssuerKeyUsage,
    IssuerPurpose,
    PathLength,
    NameConstraints,
    Policy,
    TooComplex,
    KeyNotProved,
    WrongHost,
    Revoked,
    CommonNameNotAllowed,
    HostNotAllowed,
}

impl Refusal {
    /// Returns the rest of a sentence that begins with the certificate.
    pub fn text(self) -> &'static str {
        match self {
            Self::Missing => "is missing, or was not sent because its key type is not supported here",
            Self::Malformed => "is malformed, or comes with an issuer that is",
            Self::Expired => "has expired",
            Self::NotYetValid => "is not valid yet",
            Self::CriticalExtension => "has an unsupported critical extension",
            Self::NotForClients => "is not made for clients: its extendedKeyUsage must have clientAuth",
            Self::NotForServers => "is not made for servers: its extendedKeyUsage must have serverAuth",
            Self::UnknownIssuer => "is not signed by a trusted authority",
            Self::BadSignature => {
                "is not signed by a trusted authority: an issuer's name matches, but its key does not, \
                 or is RSA below 2048 bits"
            }
            Self::UnsupportedAlgorithm => {
                "depends on an unsupported signature algorithm, such as SHA-1, P-521, or ECDSA with SHA-512"
            }
            Self::IssuerExpired => "has an issuer that has expired",
            Self::IssuerNotYetValid => "has an issuer that is not valid yet",
            Self::IssuerCriticalExtension => "has an issuer with an unsupported critical extension",
            Self::IssuerNotAuthority => "has an issuer that is not an authority: it lacks CA:TRUE",
            Self::IssuerKeyUsage => "has an issuer whose keyUsage lacks keyCertSign",
            Self::IssuerPurpose => "has an issuer whose extendedKeyUsage does not allow this use",
            Self::PathLength => "has more intermediates than an issuer's pathlen allows",
            Self::NameConstraints => "has a name that an issuer's nameConstraints do not allow",
            Self::Policy => "lacks a certificate policy that its chain requires",
            Self::TooComplex => "has too many issuers or names to check",
            Self::KeyNotProved => "has a key that did not sign the handshake, or is RSA below 2048 bits",
            Self::WrongHost => "is not made for this host",
            Self::Revoked => "is revoked",
            Self::CommonNameNotAllowed => "has a common name that is not allowed",
            Self::HostNotAllowed => "has none of the allowed host names",
        }
    }

    /// Returns the refusal that made a handshake fail with this error, if there was one.
    pub fn behind(error: &(dyn Error + 'static)) -> Option<Self> {
        // The `source` of an `io::Error` skips the error that it wraps.
        if let Some(wrapper) = error.downcast_ref::<io::Error>() {
            return Self::behind(wrapper.get_ref()?);
        }
        match error.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) => {
                other.0.downcast_ref().copied()
            }
            _ => Self::behind(error.source()?),
        }
    }
}

impl From<der::Error> for Refusal {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> Self {
        CertificateError::Other(OtherError(Arc::new(refusal))).into()
    }
}
