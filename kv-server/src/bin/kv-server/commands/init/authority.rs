//! Certificate authority of a cluster, and the certificates that it signs. All keys are ECDSA P-256, which every TLS
//! client accepts.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kv_client::calendar::{self, DAY_MS};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SerialNumber,
};
use ring::digest::{SHA256, digest};
use rpc_core::runtime::Runtime;

use super::host::Host;
use crate::process::exit::Exit;

/// Authority that can sign.
pub(super) struct Authority {
    runtime: Runtime,
    issuer: Issuer<'static, KeyPair>,
    /// Its own certificate, in PEM format.
    certificate: String,
}

impl Authority {
    /// Creates an authority. Also returns its private key in PEM format.
    pub(super) fn create(runtime: &Runtime) -> Result<(Self, String), Exit> {
        let key = new_key()?;
        let mut params = authority_params(&key);
        Validity::from_now(runtime, AUTHORITY_DAYS).apply(&mut params);
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let key_text = key.serialize_pem();
        Ok((Self { runtime: runtime.clone(), issuer: Issuer::new(params, key), certificate }, key_text))
    }

    /// Returns the authority that [`create`](Self::create) made with this certificate and key. The error continues a
    /// sentence that begins with the file of the certificate.
    pub(super) fn of(runtime: &Runtime, certificate: &str, key: KeyPair) -> anyhow::Result<Self> {
        let body = certificate.split("-----").nth(2).unwrap_or_default();
        let der = STANDARD.decode(body.split_whitespace().collect::<String>()).unwrap_or_default();
        // Certificates that name another issuer, or have the signature of another key, would be refused everywhere.
        let has = |part: &[u8]| der.windows(part.len()).any(|window| window == part);
        ensure!(
            has(key.public_key_raw()) && has(authority_name(&key).as_bytes()),
            "is not the certificate that `kv-server init` made for the key beside it"
        );
        let issuer = Issuer::new(authority_params(&key), key);
        Ok(Self { runtime: runtime.clone(), issuer, certificate: certificate.to_owned() })
    }

    pub(super) fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Returns a certificate for `key` in PEM format.
    pub(super) fn sign(&self, key: &KeyPair, role: Role<'_>, validity: Validity) -> Result<String, Exit> {
        let mut params = match role {
            Role::Server(hosts) => {
                let names: Vec<String> = hosts.iter().map(Host::to_string).collect();
                let mut params = CertificateParams::new(names).map_err(failed)?;
                // Clients compare only the alternative names, which may be longer than a common name.
                params.distinguished_name = common_name("kv-server");
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
                params
            }
            Role::Client(user) => {
                let mut params = CertificateParams::default();
                params.distinguished_name = common_name(user);
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
                params
            }
        };
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Strict clients, such as Python 3.13, require it.
        params.use_authority_key_identifier_extension = true;
        // The default is derived from the key, and would repeat after a renewal. Browsers refuse that.
        params.serial_number = Some(SerialNumber::from_slice(&self.runtime.random_u128().to_be_bytes()));
        validity.apply(&mut params);
        Ok(params.signed_by(key, &self.issuer).map_err(failed)?.pem())
    }
}

/// Owner of a certificate.
#[derive(Clone, Copy)]
pub(super) enum Role<'a> {
    /// HTTP port that is reached under these names.
    Server(&'a [Host]),
    /// User with this name.
    Client(&'a str),
}

impl Role<'_> {
    pub(super) fn certificate_file(self) -> &'static str {
        match self {
            Self::Server(_) => "server.crt",
            Self::Client(_) => "client.crt",
        }
    }

    pub(super) fn key_file(self) -> &'static str {
        match self {
            Self::Server(_) => "server.key",
            Self::Client(_) => "client.key",
        }
    }
}

/// Period in which a certificate is valid, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(super) struct Validity {
    start_ms: u64,
    end_ms: u64,
}

impl Validity {
    pub(super) fn from_now(runtime: &Runtime, days: u16) -> Self {
        let now_ms = runtime.wall_ms();
        // It starts a day earlier, for machines whose clock is behind or set to local time.
        Self { start_ms: now_ms.saturating_sub(DAY_MS), end_ms: now_ms + u64::from(days) * DAY_MS }
    }

    /// Returns the last day, as in 2030-01-31.
    pub(super) fn last_day(self) -> String {
        let (year, month, day) = calendar::date(self.end_ms / DAY_MS);
        format!("{year}-{month:02}-{day:02}")
    }

    fn apply(self, params: &mut CertificateParams) {
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        params.not_before = epoch + Duration::from_secs(self.start_ms / 1_000);
        params.not_after = epoch + Duration::from_secs(self.end_ms / 1_000);
    }
}

pub(super) fn new_key() -> Result<KeyPair, Exit> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)
}

/// Parses a private key. The error continues a sentence that begins with its file.
pub(super) fn parse_key(text: &str) -> anyhow::Result<KeyPair> {
    KeyPair::from_pem(text).map_err(|_| anyhow!("is not a private key in PEM format (PKCS #8)"))
}

fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&authority_name(key));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Returns the name of the authority with this key. It differs between clusters, so that a client can trust several.
/// Later runs derive it again, so it must never change.
fn authority_name(key: &KeyPair) -> String {
    let hash = digest(&SHA256, key.public_key_raw());
    let id: String = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    format!("kv-server CA {id}")
}

fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

fn failed(error: rcgen::Error) -> Exit {
    Exit::Fatal(format!("a certificate cannot be made: {error}"))
}

/// Lifetime of an authority: 50 years, so that it outlives the cluster, and clients never need a new `ca.crt`.
const AUTHORITY_DAYS: u16 = 18_263;
