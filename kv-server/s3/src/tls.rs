//! Verification of the certificates of stores and proxies.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kv_x509::as_version_3;
use rustls_native_certs::{load_certs_from_paths, load_native_certs};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{
    WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme, crypto,
};
use x509_cert::der::Decode;
use x509_cert::der::oid::db::{rfc4519, rfc5280};
use x509_cert::ext::pkix::name::DirectoryString;
use x509_cert::ext::pkix::{ExtendedKeyUsage, NameConstraints, SubjectAltName};
use x509_cert::{Certificate, TbsCertificate};

use crate::environment::Environment;
use crate::failure::invalid;

const FOLDERS: &str = "SSL_CERT_DIR";
const VARIABLES: [&str; 4] = ["SSL_CERT_FILE", FOLDERS, "AWS_CA_BUNDLE", "CURL_CA_BUNDLE"];

pub(crate) fn config(environment: &Environment) -> io::Result<Arc<ClientConfig>> {
    // An operator who names the authorities does not want to trust others.
    let named = VARIABLES.into_iter().find_map(|name| Some((name, environment.get(name)?)));
    let listed = if named.is_some() { named_certificates(environment) } else { load_native_certs().certs };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());
    if roots.is_empty() {
        if let Some((name, path)) = named {
            return Err(invalid(format!("{name} names {path}, which has no readable certificate")));
        }
        // The system has no authorities, as in our image.
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }

    let unconstrained = roots.roots.iter().filter(|root| root.name_constraints.is_none()).cloned().collect();
    let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), provider())
        .build()
        .map_err(io::Error::other)?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { chains, unconstrained, listed }))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

pub(crate) fn provider() -> Arc<crypto::CryptoProvider> {
    Arc::new(kv_x509::provider())
}

fn named_certificates(environment: &Environment) -> Vec<CertificateDer<'static>> {
    let mut certificates = Vec::new();
    for name in VARIABLES {
        let Some(value) = environment.get(name) else { continue };
        if name == FOLDERS {
            for folder in std::env::split_paths(value) {
                certificates.extend(load_certs_from_paths(None, Some(&folder)).certs);
            }
        } else {
            certificates.extend(load_certs_from_paths(Some(Path::new(value)), None).certs);
        }
    }
    certificates
}

/// Verifier that also accepts what curl does and rustls does not: a certificate of version 1, one that has the host only as
/// its common name, and a server's own certificate if it is listed as trusted. rustls refuses the last if it has `CA:TRUE`,
/// which is the default of `openssl req -x509`.
#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    /// Authorities that may sign any name.
    unconstrained: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
}

impl Verifier {
    /// Returns whether a certificate has the host as its common name, and a valid chain without name constraints. rustls
    /// would not apply those to a common name.
    fn has_chain_for_common_name(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> bool {
        let has_fields = |der: &CertificateDer<'_>, holds: &dyn Fn(&TbsCertificate) -> bool| {
            Certificate::from_der(der).is_ok_and(|certificate| holds(certificate.tbs_certificate()))
        };
        let is_unconstrained =
            |fields: &TbsCertificate| matches!(fields.get_extension::<NameConstraints>(), Ok(None));
        let algorithms = provider().signature_verification_algorithms.all;
        has_fields(certificate, &|fields| matches_common_name(fields, host))
            && issuers.iter().all(|issuer| has_fields(issuer, &is_unconstrained))
            && ParsedCertificate::try_from(certificate).is_ok_and(|parsed| {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &self.unconstrained,
                    issuers,
                    now,
                    algorithms,
                )
                .is_ok()
            })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let readable = as_version_3(certificate);
        match self.chains.verify_server_cert(&readable, issuers, name, ocsp_response, now) {
            Err(_) if self.listed.contains(certificate) => verify_listed(&readable, name, now),
            Err(_) if self.has_chain_for_common_name(&readable, issuers, name, now) => {
                Ok(ServerCertVerified::assertion())
            }
            outcome => outcome,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, &as_version_3(certificate), signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, &as_version_3(certificate), signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Checks the dates, the purpose and the name of a certificate that needs no issuer.
fn verify_listed(
    der: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<ServerCertVerified, Error> {
    // Parsing fails on an unknown critical extension.
    let parsed = ParsedCertificate::try_from(der)?;
    let certificate = Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
    let fields = certificate.tbs_certificate();

    let not_before = UnixTime::since_unix_epoch(fields.validity().not_before.to_unix_duration());
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    let not_after = UnixTime::since_unix_epoch(fields.validity().not_after.to_unix_duration());
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }

    let usage = fields.get_extension::<ExtendedKeyUsage>().map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|(_, purposes)| !purposes.0.contains(&rfc5280::ID_KP_SERVER_AUTH)) {
        return Err(CertificateError::InvalidPurpose.into());
    }

    if !matches_common_name(fields, name) {
        verify_server_name(&parsed, name)?;
    }
    Ok(ServerCertVerified::assertion())
}

/// Returns whether a certificate has no `subjectAltName`, and the host as its common name.
fn matches_common_name(fields: &TbsCertificate, host: &ServerName<'_>) -> bool {
    if !matches!(fields.get_extension::<SubjectAltName>(), Ok(None)) {
        return false;
    }
    let attribute = fields.subject().iter().filter(|attribute| attribute.oid == rfc4519::COMMON_NAME).last();
    let name = attribute.and_then(|attribute| DirectoryString::try_from(&attribute.value).ok());
    name.is_some_and(|name| name.value().eq_ignore_ascii_case(&host.to_str()))
}
