//! TLS between members, with the checks of etcd.
//!
//! As for clients, a handshake only proves that the other side has the key of its certificate. The certificate is judged
//! afterwards, before a key is sent or believed, so that both sides can log the reason of a refusal.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kv_x509::as_version_3;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5280;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::known::Known;
use super::own_key::PROTOCOL;
use crate::certificates::certificates;
use crate::clients::check_listed;
use crate::clients::restrictions::{Restrictions, is_valid_for};
use crate::tls::{Tls, TlsError};
use crate::tls_rules::TlsRules;

/// Content of etcd's flags for peer TLS, and of their files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTls {
    /// Certificate for members that connect to this one.
    pub server: Tls,
    /// Certificate with which this member connects.
    pub client: Tls,
    /// Authorities that sign the certificates of members.
    pub roots: Roots,
    /// Members that connect need a certificate.
    pub checks_clients: bool,
    /// That certificate must be made for the address from which they connect.
    pub checks_addresses: bool,
    /// Further checks, in both directions.
    pub restrictions: Restrictions,
}

/// Authorities that sign the certificates of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Roots {
    /// Those in a file with this content.
    File(Vec<u8>),
    /// Those of the system.
    System,
    /// Any certificate is accepted, as with `--peer-auto-tls`.
    Any,
}

/// Both sides of TLS between members. Cheap to clone.
#[derive(Clone)]
pub struct PeerTrust {
    pub(super) acceptor: TlsAcceptor,
    pub(super) connector: TlsConnector,
    pub(super) settings: Arc<PeerTls>,
    /// `None` if any certificate is accepted.
    anchors: Option<Arc<Anchors>>,
}

struct Anchors {
    listed: Vec<CertificateDer<'static>>,
    store: Arc<RootCertStore>,
}

impl PeerTrust {
    /// Creates both sides.
    ///
    /// # Errors
    /// Fails if the authorities cannot be read, or if [`Tls::check`] does. The text continues a sentence that begins with
    /// the name of the file.
    pub fn new(settings: PeerTls, rules: &TlsRules) -> Result<Self, String> {
        let anchors = Anchors::read(&settings.roots)?.map(Arc::new);
        let provider = Arc::new(rules.provider());
        let possession = Arc::new(Possession(provider.signature_verification_algorithms));
        let resolver = |tls: &Tls| match tls.pair() {
            Ok(pair) => Ok(Arc::new(SingleCertAndKey::from(pair))),
            Err(TlsError::Certificate(problem) | TlsError::Key(problem)) => Err(problem),
        };
        let unusable = |error: Error| format!("cannot be used: {error}");

        let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let server = server.with_protocol_versions(&rules.versions()).map_err(unusable)?;
        let server = server.with_client_cert_verifier(possession.clone());
        let mut server = server.with_cert_resolver(resolver(&settings.server)?);
        server.alpn_protocols = vec![PROTOCOL.to_vec()];

        let client = ClientConfig::builder_with_provider(provider);
        let client = client.with_protocol_versions(&rules.versions()).map_err(unusable)?;
        let client = client.dangerous().with_custom_certificate_verifier(possession);
        let mut client = client.with_client_cert_resolver(resolver(&settings.client)?);
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        client.resumption = Resumption::disabled();

        Ok(Self {
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
            settings: Arc::new(settings),
            anchors,
        })
    }

    /// Judges the certificate of a member that this one has called under one of these hosts. The error continues a
    /// sentence that begins with the certificate.
    pub(super) fn judge_server(
        &self,
        chain: &[CertificateDer<'_>],
        hosts: &[String],
        wall_ms: u64,
    ) -> Result<(), String> {
        let Some(anchors) = &self.anchors else { return Ok(()) };
        let certificate = anchors.verify(chain, Side::Server, wall_ms)?;
        self.settings.restrictions.check(chain)?;
        if !hosts.iter().any(|host| is_valid_for(certificate, host)) {
            return Err(format!("is not made for {}", hosts.join(" or ")));
        }
        Ok(())
    }

    /// As [`PeerTrust::judge_server`], for a member that connects from `ip`.
    pub(super) async fn judge_client(
        &self,
        chain: &[CertificateDer<'_>],
        ip: IpAddr,
        known: &Known,
        wall_ms: u64,
    ) -> Result<(), String> {
        let Some(anchors) = self.anchors.as_ref().filter(|_| self.settings.checks_clients) else {
            return Ok(());
        };
        let certificate = anchors.verify(chain, Side::Client, wall_ms)?;
        self.settings.restrictions.check(chain)?;
        if self.settings.checks_addresses && !is_at(certificate, ip, known).await {
            return Err(format!(
                "is not made for {ip}, from which it connects (see --peer-skip-client-san-verification)"
            ));
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Side {
    Server,
    Client,
}

impl Anchors {
    fn read(roots: &Roots) -> Result<Option<Self>, String> {
        let listed = match roots {
            Roots::Any => return Ok(None),
            Roots::File(file) => certificates(file)?,
            Roots::System => rustls_native_certs::load_native_certs().certs,
        };
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(listed.iter().cloned());
        if store.is_empty() && *roots != Roots::System {
            return Err("has no certificate that can be used".to_owned());
        }
        Ok(Some(Self { listed, store: Arc::new(store) }))
    }

    /// Verifies a certificate, followed by those of its issuers, and returns it.
    fn verify<'a>(
        &self,
        chain: &'a [CertificateDer<'a>],
        side: Side,
        wall_ms: u64,
    ) -> Result<&'a CertificateDer<'a>, &'static str> {
        let (certificate, issuers) = chain.split_first().ok_or("is missing")?;
        let readable = as_version_3(certificate);
        let now = UnixTime::since_unix_epoch(Duration::from_millis(wall_ms));
        let verified = match (side, self.listed.iter().any(|listed| listed[..] == certificate[..])) {
            (Side::Server, true) => check_listed(&readable, rfc5280::ID_KP_SERVER_AUTH, now),
            (Side::Client, true) => check_listed(&readable, rfc5280::ID_KP_CLIENT_AUTH, now),
            (Side::Server, false) => self.verify_server(&readable, issuers, now),
            (Side::Client, false) => self.verify_client(&readable, issuers, now),
        };
        verified.map(|()| certificate).map_err(|error| reason(&error))
    }

    fn verify_server(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let algorithms = kv_x509::provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(certificate)?,
            &self.store,
            issuers,
            now,
            algorithms,
        )
    }

    fn verify_client(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.store), kv_x509::provider().into());
        let verifier = verifier.build().map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_client_cert(certificate, issuers, now).map(drop)
    }
}

fn reason(error: &Error) -> &'static str {
    let Error::InvalidCertificate(error) = error else { return "cannot be verified" };
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => "is not valid yet",
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by an authority in --peer-trusted-ca-file"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "needs both serverAuth and clientAuth in its extendedKeyUsage"
        }
        _ => "cannot be verified: it or one of its issuers has a form that TLS cannot use here",
    }
}

/// Returns whether a certificate has no names at all, or one that belongs to `ip`.
async fn is_at(certificate: &CertificateDer<'_>, ip: IpAddr, known: &Known) -> bool {
    let Some(names) = alternative_names(certificate) else { return false };
    let has_host =
        names.iter().any(|name| matches!(name, GeneralName::DnsName(_) | GeneralName::IpAddress(_)));
    if !has_host || is_valid_for(certificate, &ip.to_string()) {
        return true;
    }
    // etcd asks for the name of the address to match a wildcard. The peer URLs have the names that matter.
    let mut hosts = known.member_hosts();
    hosts.retain(|host| is_valid_for(certificate, host));
    for name in &names {
        if let GeneralName::DnsName(name) = name
            && !name.as_str().starts_with('*')
        {
            hosts.push(name.as_str().to_owned());
        }
    }
    hosts.truncate(LOOKUPS_MAX);
    // A name that does not exist may take long, and must not delay the one that does.
    let lookups = hosts.iter().map(|host| known.resolves_to(host, ip));
    lookups.collect::<FuturesUnordered<_>>().any(std::future::ready).await
}

fn alternative_names(certificate: &CertificateDer<'_>) -> Option<Vec<GeneralName>> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let extension = certificate.tbs_certificate().get_extension::<SubjectAltName>().ok()?;
    Some(extension.map(|(_, names)| names.0).unwrap_or_default())
}

/// Maximum number of names that are looked up for one certificate.
const LOOKUPS_MAX: usize = 64;

/// The part of the handshake, on both sides. It accepts any certificate whose key the other side has.
#[derive(Debug)]
struct Possession(WebPkiSupportedAlgorithms);

/// Implements the methods that both kinds of verifiers have.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, &as_version_3(certificate), signature, &self.0)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, &as_version_3(certificate), signature, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Possession {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    check_signatures!();
}

impl ClientCertVerifier for Possession {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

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

    check_signatures!();
}
