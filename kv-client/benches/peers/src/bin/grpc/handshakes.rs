//! Clients that connect with TLS again and again, as after a restart of their servers.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::load::Client;

/// Files of a self-signed certificate with an ECDSA key.
pub struct Certificate {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Certificate {
    pub fn create(folder: &Path) -> Result<Self> {
        let made = rcgen::generate_simple_self_signed([NAME.to_owned(), "127.0.0.1".to_owned()])?;
        let files = Self { certificate: folder.join("tls.crt"), key: folder.join("tls.key") };
        fs::write(&files.certificate, made.cert.pem())?;
        fs::write(&files.key, made.signing_key.serialize_pem())?;
        fs::set_permissions(&files.key, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        Ok(files)
    }
}

/// Client that makes a full handshake, and waits for the first frame of HTTP/2.
#[derive(Clone)]
pub struct Handshaker {
    address: String,
    connector: TlsConnector,
}

impl Handshaker {
    pub fn new(address: &str, certificate: &Certificate) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&certificate.certificate)?)?;
        #[expect(deprecated, reason = "the server uses this provider too")]
        let builder = ClientConfig::builder_with_provider(ring::default_provider().into());
        let mut config = builder
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { address: address.to_owned(), connector: Arc::new(config).into() })
    }
}

impl Client for Handshaker {
    async fn ask(&mut self) -> Result<()> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        // Otherwise, the closed connections would use up the ports of this machine.
        stream.set_zero_linger()?;
        let mut stream = self.connector.connect(ServerName::try_from(NAME)?, stream).await?;
        stream.write_all(PREFACE).await?;
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        ensure!(head[3] == SETTINGS, "the server does not begin with its settings");
        Ok(())
    }
}

const NAME: &str = "localhost";
/// Beginning of a connection of HTTP/2, with a frame without settings (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Type of that frame.
const SETTINGS: u8 = 4;
