//! The checks as rustls calls them during a handshake.

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::verify_tls13_signature_with_raw_key;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::authorities::Authorities;
use crate::certificate::Certificate;
use crate::names::Names;
use crate::path::{Purpose, Verified};
use crate::refusal::Refusal;
use crate::signature::{self, provider};

/// Verifier of clients that only checks that they hold the key of their certificate. The caller must pass the chain to
/// [`Authorities::verify`] after the handshake, when it can tell the client the cause of a refusal.
#[derive(Debug)]
pub struct Possession;

/// Verifier of servers.
#[derive(Debug)]
pub enum ServerVerifier {
    /// Requires a valid path, and the host in `subjectAltName`.
    AlternativeName(Authorities),
    /// Also accepts the host as the common name of a certificate without `subjectAltName`, as curl does.
    AnyName(Authorities),
    /// Checks only what [`Possession`] does, and leaves the rest to the caller.
    Possession,
}

impl ClientCertVerifier for Possession {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Names no authorities: a client would keep back a certificate of others, and not learn why it is refused.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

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
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // For TLS 1.2, rustls has no function that takes a bare key.
        let schemes = provider().signature_verification_algorithms.mapping;
        let found = schemes.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) = found.ok_or(Refusal::UnsupportedAlgorithm)?;
        match signature::verify(
            algorithms,
            Certificate::decode(certificate)?.key(),
            message,
            signed.signature(),
        ) {
            Ok(()) => Ok(HandshakeSignatureValid::assertion()),
            Err(Refusal::BadSignature) => Err(Refusal::KeyNotProved.into()),
            Err(refusal) => Err(refusal.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(
            message,
            Certificate::decode(certificate)?.key(),
            signed,
            &algorithms,
        )
        .map_err(|_| Refusal::KeyNotProved.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authorities = match self {
            Self::AlternativeName(authorities) | Self::AnyName(authorities) => authorities,
            Self::Possession => return Ok(ServerCertVerified::assertion()),
        };
        let chain = [std::slice::from_ref(certificate), intermediates].concat();
        let verified = authorities.verify(&chain, Purpose::Server, now.as_secs().saturating_mul(1_000))?;

        let host = host.to_str();
        let has_common_name = matches!(self, Self::AnyName(_)) && is_common_name(&verified, &host);
        if !has_common_name && !verified.leaf.is_valid_for(&host) {
            return Err(Refusal::WrongHost.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Possession.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Possession.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        Possession.supported_verify_schemes()
    }
}

fn is_common_name(verified: &Verified, host: &str) -> bool {
    // Name constraints do not apply to a common name, so it would be a way around them.
    !verified.is_constrained
        && verified.leaf.extensions.names == Names::default()
        && verified.leaf.common_name().is_some_and(|name| name.eq_ignore_ascii_case(host))
}
