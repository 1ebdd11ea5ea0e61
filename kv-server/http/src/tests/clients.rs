//! Certificates of clients. `authority.pem` has signed `client.pem`, which is valid from 2020 to 2120, and
//! `client.expired.pem`. The key of all is that of `localhost.pem`, which no authority has signed.

use std::sync::Arc;

use kv_x509::provider;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, HandshakeKind, RootCertStore};

use super::Port;
use super::grpc_client::GrpcClient;
use super::http_client::Client;
use crate::etcd::message::{
    HealthCheckRequest, HealthCheckResponse, MemberListResponse, RangeRequest, RangeResponse,
};
use crate::memory::limits::Limits;
use crate::tls::Tls;
use crate::tls::certificates::certificates;
use crate::tls::clients::{ClientAuthorities, ClientCertificate};

pub(super) const AUTHORITY: &str = include_str!("authority.pem");
pub(super) const SIGNED: &str = include_str!("client.pem");
pub(super) const COMMON_NAME: &str = "kube-apiserver";
const EXPIRED: &str = include_str!("client.expired.pem");
pub(super) const UNKNOWN: &str = include_str!("localhost.pem");
pub(super) const KEY: &str = include_str!("localhost.key");

async fn open(token: Option<&str>) -> (Port, Arc<ClientAuthorities>) {
    let authorities = Arc::new(ClientAuthorities::new(AUTHORITY.as_bytes()).unwrap());
    let port = Port::with(Limits::default(), |config| {
        config.tls = Some(Tls { certificate: UNKNOWN.into(), key: KEY.into() });
        config.client_authorities = Some(Arc::clone(&authorities));
        config.token = token.map(str::to_owned);
    })
    .await;
    (port, authorities)
}

/// Creates a client with a certificate, or with none.
pub(super) fn connector(certificate: Option<&str>) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(UNKNOWN.as_bytes()).unwrap());
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots);
    let config = match certificate {
        Some(certificate) => {
            let key = PrivateKeyDer::from_pem_slice(KEY.as_bytes()).unwrap();
            config.with_client_auth_cert(certificates(certificate.as_bytes()).unwrap(), key).unwrap()
        }
        None => config.with_no_client_auth(),
    };
    Arc::new(config).into()
}

pub(super) async fn connect(port: &Port, connector: &TlsConnector) -> TlsStream<TcpStream> {
    let stream = TcpStream::connect(port.serving.address()).await.unwrap();
    connector.connect("localhost".try_into().unwrap(), stream).await.unwrap()
}

#[tokio::test]
async fn a_certificate_or_the_token_lets_clients_in() {
    const MISSING: &str = "the client certificate is missing: this port needs one of an authority";
    const WRONG_TOKEN: &str = "the token is missing or wrong";
    let (with_token, without_token) = (open(Some("secret")).await.0, open(None).await.0);
    for (port, certificate, token, refusal) in [
        (&without_token, Some(SIGNED), None, None),
        (&without_token, Some(SIGNED), Some("other"), None),
        (&without_token, None, None, Some((MISSING, MISSING))),
        (&without_token, None, Some("secret"), Some((MISSING, MISSING))),
        (&without_token, Some(EXPIRED), None, Some(("certificate has expired", "has expired"))),
        (&without_token, Some(UNKNOWN), None, Some(("is not signed by an authority", "is not signed"))),
        (&with_token, Some(SIGNED), None, None),
        (&with_token, Some(SIGNED), Some("other"), None),
        (&with_token, None, Some("secret"), None),
        (&with_token, Some(EXPIRED), Some("secret"), None),
        (&with_token, Some(EXPIRED), None, Some(("certificate has expired", "has expired"))),
        (&with_token, Some(EXPIRED), Some("other"), Some((WRONG_TOKEN, "invalid auth token"))),
        (&with_token, None, None, Some((WRONG_TOKEN, "user name is empty"))),
    ] {
        let (connector, address) = (connector(certificate), port.serving.address());
        let headers: Vec<_> = token.map(|token| ("authorization", token)).into_iter().collect();
        let mut client = Client::over(&port.runtime, connect(port, &connector).await, address).await;
        let plain = client.send("GET", "/kv/k", &headers, "").await;
        let json = client.send("POST", "/v3/kv/range", &headers, r#"{"key":"aw=="}"#).await;
        let mut grpc = GrpcClient::over(&port.runtime, connect(port, &connector).await, address).await;
        if let Some(token) = token {
            grpc = grpc.with("token", token);
        }
        let range = RangeRequest { key: b"k".to_vec().into(), ..RangeRequest::default() };
        let answer = grpc.call::<RangeResponse>("etcdserverpb.KV/Range", &range).await;
        let Some((text, etcd_text)) = refusal else {
            assert_eq!((plain.status.as_u16(), json.status.as_u16()), (404, 200), "{}", plain.text());
            assert!(answer.is_ok(), "{answer:?}");
            continue;
        };
        let status = if text == WRONG_TOKEN { 401 } else { 403 };
        assert_eq!((plain.status.as_u16(), json.status.as_u16()), (status, status));
        assert!(plain.json()["message"].as_str().unwrap().contains(text), "{}", plain.text());
        assert_eq!(json.json()["code"], 16);
        let (_, message) = answer.unwrap_err();
        assert!(message.contains(etcd_text), "{message}");
    }
}

#[tokio::test]
async fn health_needs_no_certificate() {
    for token in [None, Some("secret")] {
        let port = open(token).await.0;
        let (connector, address) = (connector(None), port.serving.address());
        let mut client = Client::over(&port.runtime, connect(&port, &connector).await, address).await;
        for path in ["/livez", "/readyz", "/health", "/version"] {
            assert_eq!(client.send("GET", path, &[], "").await.status, 200, "{path}");
        }
        let grpc = GrpcClient::over(&port.runtime, connect(&port, &connector).await, address).await;
        let request = HealthCheckRequest::default();
        grpc.call::<HealthCheckResponse>("grpc.health.v1.Health/Check", &request).await.unwrap();
        // These come before a token, and nothing comes before a certificate.
        assert_eq!(client.send("GET", "/", &[], "").await.status.is_success(), token.is_some());

        let members = grpc.call::<MemberListResponse>("etcdserverpb.Cluster/MemberList", &()).await;
        assert_eq!(members.is_ok(), token.is_some(), "{members:?}");
    }
}

#[tokio::test]
async fn the_common_name_of_a_certificate_is_the_user() {
    let port = open(None).await.0;
    port.require_users(COMMON_NAME, "k").await;
    // As in etcd, a token counts more than the certificate.
    for (certificate, token, status) in [
        (Some(SIGNED), None, 404),
        (Some(SIGNED), Some("other"), 401),
        (Some(EXPIRED), None, 403),
        (Some(UNKNOWN), None, 403),
        (None, None, 403),
    ] {
        let stream = connect(&port, &connector(certificate)).await;
        let mut client = Client::over(&port.runtime, stream, port.serving.address()).await;
        let headers: Vec<_> = token.map(|token| ("authorization", token)).into_iter().collect();
        assert_eq!(client.send("GET", "/kv/k", &headers, "").await.status, status);
    }

    let stream = connect(&port, &connector(Some(SIGNED))).await;
    let mut client = Client::over(&port.runtime, stream, port.address()).await;
    let denied = client.send("GET", "/kv/other", &[], "").await;
    assert!(denied.status == 403 && denied.text().contains(COMMON_NAME), "{}", denied.text());
}

#[tokio::test]
async fn a_certificate_can_let_a_client_in_without_naming_its_user() {
    let port = Port::with(Limits::default(), |config| {
        config.tls = Some(Tls { certificate: UNKNOWN.into(), key: KEY.into() });
        config.client_authorities = Some(Arc::new(ClientAuthorities::new(AUTHORITY.as_bytes()).unwrap()));
        config.tls_rules.has_certificate_users = false;
    })
    .await;
    port.require_users(COMMON_NAME, "k").await;
    for (certificate, status) in [(Some(SIGNED), 401), (None, 403)] {
        let stream = connect(&port, &connector(certificate)).await;
        let mut client = Client::over(&port.runtime, stream, port.serving.address()).await;
        assert_eq!(client.send("GET", "/kv/k", &[], "").await.status, status);
    }
}

#[tokio::test]
async fn versions_and_cipher_suites_can_be_restricted() {
    const ALLOWED: &str = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    let port = Port::with(Limits::default(), |config| {
        config.tls = Some(Tls { certificate: UNKNOWN.into(), key: KEY.into() });
        config.tls_rules.has_tls_1_3 = false;
        config.tls_rules.suites = vec!["TLS_RSA_WITH_RC4_128_SHA".to_owned(), ALLOWED.to_owned()];
    })
    .await;
    let stream = connect(&port, &connector(None)).await;
    assert_eq!(stream.get_ref().1.negotiated_cipher_suite().unwrap().suite().as_str(), Some(ALLOWED));
}

/// A resumed session has the certificate of the first one, without a check of TLS.
#[tokio::test]
async fn replaced_authorities_count_for_resumed_sessions() {
    let (port, authorities) = open(None).await;
    let (connector, address) = (connector(Some(SIGNED)), port.serving.address());
    for (kind, status) in [(HandshakeKind::Full, 404), (HandshakeKind::Resumed, 403)] {
        let stream = connect(&port, &connector).await;
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(kind));
        let mut client = Client::over(&port.runtime, stream, address).await;
        assert_eq!(client.send("GET", "/kv/k", &[], "").await.status, status);
        authorities.replace(UNKNOWN.as_bytes()).unwrap();
    }
}

#[test]
fn a_file_without_authorities_is_refused_and_the_earlier_ones_remain() {
    let authorities = ClientAuthorities::new(format!("{UNKNOWN}{AUTHORITY}").as_bytes()).unwrap();
    let before = format!("{authorities:?}");
    for (file, problem) in [
        ("", "is empty"),
        (KEY, "has a private key, but no certificate"),
        (&AUTHORITY[..99], "damaged or incomplete"),
        ("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----", "damaged or incomplete"),
    ] {
        let error = authorities.replace(file.as_bytes()).unwrap_err();
        assert!(error.contains(problem), "{error:?} lacks {problem:?}");
    }
    assert_eq!(format!("{authorities:?}"), before);
}

/// `own.pem` is an authority with `CN=Users, CN=alice`. It has signed `client.v1.pem`, which has version 1.
#[test]
fn certificates_that_etcd_accepts_name_their_users() {
    const OWN: &str = include_str!("own.pem");
    const VERSION_1: &str = include_str!("client.v1.pem");
    let judge = |listed: &str, certificate: &[u8], year: u64| {
        let authorities = ClientAuthorities::new(listed.as_bytes()).unwrap();
        match authorities.judge(&certificates(certificate).unwrap(), (year - 1970) * 31_556_952_000).unwrap()
        {
            ClientCertificate::Trusted(name) => name.unwrap().to_string(),
            ClientCertificate::Refused(reason) => reason.to_owned(),
        }
    };
    for (listed, certificate, year, expected) in [
        (OWN, OWN, 2030, "alice"),
        (OWN, OWN, 2020, "is not valid yet"),
        (OWN, OWN, 2200, "has expired"),
        (AUTHORITY, OWN, 2030, "is not signed"),
        (OWN, VERSION_1, 2030, "bob"),
        (OWN, VERSION_1, 2200, "has expired"),
        (AUTHORITY, VERSION_1, 2030, "is not signed"),
    ] {
        let judged = judge(listed, certificate.as_bytes(), year);
        assert!(judged.starts_with(expected), "{judged:?} instead of {expected:?}");
    }
    let mut changed = certificates(VERSION_1.as_bytes()).unwrap()[0].to_vec();
    let name = changed.windows(3).position(|bytes| bytes == b"bob").unwrap();
    changed[name] = b'r';
    assert!(judge(OWN, &changed, 2030).starts_with("is not signed"));
}
