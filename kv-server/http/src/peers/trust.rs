//! TLS between members, with the checks of etcd.
//!
//! As for clients, a handshake only proves that the other side has the key of its certificate. The certificate is judged
//! afterwards, before a key is sent or believed, so that both sides can log the reason of a refusal.

use std::net::IpAddr;
use std::sync::Arc;

use kv_x509::{Authorities, Certificate, Possession, Purpose, Refusal, Restrictions, ServerVerifier};
use rpc_core::runtime::Runtime;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, Error, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::caller_address::is_at;
use super::known::Known;
use super::own_key::PROTOCOL;
use super::refusal::PeerRefusal;
use crate::tls::certificates::{authorities, certificates};
use crate::tls::clients::ClientAuthorities;
use crate::tls::tls_rules::TlsRules;
use crate::tls::{Tls, TlsError};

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
    authorities: Option<Arc<Authorities>>,
}

impl PeerTrust {
    /// Creates both sides.
    ///
    /// # Errors
    /// Fails if the authorities cannot be read, or if [`Tls::check`] does. The text continues a sentence that begins with
    /// the name of the file.
    pub fn new(settings: PeerTls, rules: &TlsRules) -> Result<Self, String> {
        let authorities = match &settings.roots {
            Roots::File(file) => Some(authorities(file)?),
            Roots::System => Some(Authorities::from_bundle(&rustls_native_certs::load_native_certs().certs)),
            Roots::Any => None,
        };
        let provider = Arc::new(rules.provider());
        let resolver = |tls: &Tls| match tls.pair() {
            Ok(pair) => Ok(Arc::new(SingleCertAndKey::from(pair))),
            Err(TlsError::Certificate(problem) | TlsError::Key(problem)) => Err(problem),
        };
        let unusable = |error: Error| format!("cannot be used: {error}");

        let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let server = server.with_protocol_versions(&rules.versions()).map_err(unusable)?;
        let server = server.with_client_cert_verifier(Arc::new(Possession));
        let mut server = server.with_cert_resolver(resolver(&settings.server)?);
        server.alpn_protocols = vec![PROTOCOL.to_vec()];

        let client = ClientConfig::builder_with_provider(provider);
        let client = client.with_protocol_versions(&rules.versions()).map_err(unusable)?;
        let client =
            client.dangerous().with_custom_certificate_verifier(Arc::new(ServerVerifier::Possession));
        let mut client = client.with_client_cert_resolver(resolver(&settings.client)?);
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        client.resumption = Resumption::disabled();

        Ok(Self {
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
            settings: Arc::new(settings),
            authorities: authorities.map(Arc::new),
        })
    }

    /// Returns a warning for the log if others than members can pass the checks, and so get all rights. `clients` has the
    /// authorities of the HTTP port.
    pub fn exposure(&self, clients: Option<&ClientAuthorities>, wall_ms: u64) -> Option<&'static str> {
        let Some(authorities) = &self.authorities else {
            return Some(
                "with --peer-auto-tls, any caller of the peer port passes as a member and gets all rights: replace it \
                 with --peer-cert-file, --peer-key-file and --peer-trusted-ca-file",
            );
        };
        let PeerTls { server, roots, checks_clients, restrictions, .. } = &*self.settings;
        if !checks_clients {
            return Some(
                "any caller of the peer port passes as a member and gets all rights: set --peer-trusted-ca-file",
            );
        }
        // Only allowed names close the port. The check of the address lets any certificate without hosts pass.
        if !restrictions.common_names.is_empty() || !restrictions.hosts.is_empty() {
            return None;
        }
        if *roots == Roots::System {
            return Some(
                "a certificate from any authority of the system passes as a member's and gets all rights: set \
                 --peer-trusted-ca-file",
            );
        }
        let own_chain = certificates(&server.certificate).unwrap_or_default();
        authorities.admit_clients_of(&clients?.trusted(), &own_chain, wall_ms).then_some(
            "an application's certificate passes as a member's and gets all rights, because --peer-trusted-ca-file \
             accepts clients of --trusted-ca-file: set --peer-cert-allowed-cn or --peer-cert-allowed-hostname, or give \
             the members their own authority",
        )
    }

    /// Judges the certificate of a member that this one has called under one of these hosts.
    pub(super) fn judge_server(
        &self,
        chain: &[CertificateDer<'_>],
        hosts: Vec<String>,
        wall_ms: u64,
    ) -> Result<(), PeerRefusal> {
        let Some(authorities) = &self.authorities else { return Ok(()) };
        let leaf = self.verify(authorities, chain, Purpose::Server, wall_ms)?;
        if !hosts.iter().any(|host| leaf.is_valid_for(host)) {
            return Err(PeerRefusal::Hosts(hosts));
        }
        Ok(())
    }

    /// Judges the certificate of a member that connects from `ip`.
    pub(super) async fn judge_client(
        &self,
        chain: &[CertificateDer<'_>],
        ip: IpAddr,
        known: &Known,
        runtime: &Runtime,
    ) -> Result<(), PeerRefusal> {
        let Some(authorities) = self.authorities.as_ref().filter(|_| self.settings.checks_clients) else {
            return Ok(());
        };
        let leaf = self.verify(authorities, chain, Purpose::Client, runtime.wall_ms())?;
        if self.settings.checks_addresses && !is_at(&leaf, ip, known, runtime).await {
            return Err(PeerRefusal::Address(ip));
        }
        Ok(())
    }

    fn verify(
        &self,
        authorities: &Authorities,
        chain: &[CertificateDer<'_>],
        purpose: Purpose,
        wall_ms: u64,
    ) -> Result<Certificate, Refusal> {
        let leaf = authorities.verify(chain, purpose, wall_ms)?.leaf;
        self.settings.restrictions.check(&leaf, chain)?;
        Ok(leaf)
    }
}
