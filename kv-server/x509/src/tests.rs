//! Properties that a comparison with etcd cannot show: damaged input, bounded work, and the proof of the key.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{
    self, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection,
};

use crate::{Authorities, Possession, Purpose, Refusal, ServerVerifier, provider};

type Issued = CertifiedIssuer<'static, KeyPair>;

const NOW_MS: u64 = 1_800_000_000_000;

fn issue(name: &str, issuer: Option<&Issued>) -> Issued {
    let mut fields = CertificateParams::new([name.to_owned()]).unwrap();
    fields.distinguished_name.push(DnType::CommonName, name);
    fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => Issued::signed_by(fields, key, issuer).unwrap(),
        None => Issued::self_signed(fields, key).unwrap(),
    }
}

fn verify(listed: &Issued, chain: &[CertificateDer<'_>]) -> Result<(), Refusal> {
    Authorities::new(std::slice::from_ref(listed.der()))?.verify(chain, Purpose::Client, NOW_MS).map(drop)
}

#[test]
fn a_certificate_with_any_byte_changed_is_refused() {
    let root = issue("root", None);
    for intact in [issue("leaf", Some(&root)).der(), root.der()] {
        assert_eq!(verify(&root, std::slice::from_ref(intact)), Ok(()));
        for index in 0..intact.len() {
            let mut changed = intact.to_vec();
            changed[index] ^= 1 << (index % 8);
            assert!(verify(&root, &[changed.into()]).is_err(), "byte {index}");
        }
    }
}

#[test]
fn an_unknown_extension_matters_only_if_it_is_critical() {
    let root = issue("root", None);
    let long: Vec<u64> = (1..60).collect();
    for id in [&long[..], &[2, 999, 1], &[2, 25, u64::MAX], &[1, 2], &[0, 0]] {
        for is_critical in [false, true] {
            let mut extension = CustomExtension::from_oid_content(id, b"not DER".to_vec());
            extension.set_criticality(is_critical);
            let mut fields = CertificateParams::new(["leaf".to_owned()]).unwrap();
            fields.custom_extensions.push(extension);
            let leaf = fields.signed_by(&KeyPair::generate().unwrap(), &root).unwrap();

            let verdict = verify(&root, std::slice::from_ref(leaf.der()));
            assert_ne!(verdict, Err(Refusal::Malformed), "{id:?}");
            assert_eq!(verdict.is_err(), is_critical, "{id:?}");
        }
    }
}

#[test]
fn the_search_for_a_path_is_bounded() {
    // Each of these certificates is a candidate for the issuer of every other one.
    let mut issued = vec![issue("same", None)];
    for _ in 0..30 {
        issued.push(issue("same", issued.last()));
    }
    let chain: Vec<_> = issued.iter().rev().map(|it| it.der().clone()).collect();
    assert_eq!(verify(&issue("root", None), &chain[..]), Err(Refusal::TooComplex));
}

#[test]
fn built_in_authorities_can_sign() {
    Authorities::from_anchors(webpki_roots::TLS_SERVER_ROOTS).unwrap();
    let root = issue("root", None);
    let built_in =
        Authorities::from_anchors(&[webpki::anchor_from_trusted_cert(root.der()).unwrap()]).unwrap();
    built_in.verify(&[issue("leaf", Some(&root)).der().clone()], Purpose::Server, NOW_MS).unwrap();
}

#[test]
fn both_sides_of_a_handshake_need_the_key_of_their_certificate() {
    let owner = issue("owner", None);
    let other = KeyPair::generate().unwrap();
    let showing = |key: &KeyPair| {
        let key = provider().key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![owner.der().clone()], key.unwrap())))
    };
    for version in rustls::ALL_VERSIONS {
        let refusal = |client_key, server_key| {
            let client = ClientConfig::builder_with_provider(provider())
                .with_protocol_versions(&[version])
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(ServerVerifier::Possession))
                .with_client_cert_resolver(showing(client_key));
            let server = ServerConfig::builder_with_provider(provider())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_client_cert_verifier(Arc::new(Possession))
                .with_cert_resolver(showing(server_key));
            shake_hands(client, server).err().map(|error| Refusal::behind(&error).unwrap())
        };
        assert_eq!(refusal(owner.key(), owner.key()), None);
        assert_eq!(refusal(&other, owner.key()), Some(Refusal::KeyNotProved));
        assert_eq!(refusal(owner.key(), &other), Some(Refusal::KeyNotProved));
    }
}

fn shake_hands(client: ClientConfig, server: ServerConfig) -> Result<(), rustls::Error> {
    let mut sender = Connection::from(ClientConnection::new(client.into(), "owner".try_into().unwrap())?);
    let mut receiver = Connection::from(ServerConnection::new(server.into())?);
    while sender.wants_write() {
        let mut flight = Vec::new();
        sender.write_tls(&mut flight).unwrap();
        receiver.read_tls(&mut flight.as_slice()).unwrap();
        receiver.process_new_packets()?;
        std::mem::swap(&mut sender, &mut receiver);
    }
    assert!(!sender.is_handshaking() && !receiver.is_handshaking());
    Ok(())
}
