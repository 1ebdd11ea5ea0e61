//! Tests of proxies and certificates.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints, date_time_ymd,
};
use tempfile::TempDir;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::{Bucket, KEYS, PATIENT, Server, Target, answer, environment, refusal_to_open};
use crate::proxy::Proxies;

const LOGIN: &str = "Basic bWU6cEBzcw==";

/// Certificate of a server, also as the only file in a folder.
struct Identity {
    tls: TlsAcceptor,
    folder: TempDir,
    file: String,
}

impl Identity {
    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self::of_pem(&certificate.pem(), &key.serialize_pem())
    }

    fn of_pem(certificate: &str, key: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("ca.pem").display().to_string();
        std::fs::write(&file, certificate).unwrap();
        let provider = kv_x509::provider();
        // This way, the server does not parse its own certificate.
        let key =
            provider.key_provider.load_private_key(PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap());
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key.unwrap()))));
        Self { tls: Arc::new(config).into(), folder, file }
    }

    fn self_signed(parameters: &CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        Self::new(&parameters.self_signed(&key).unwrap(), &key)
    }

    /// Uploads to a new store that has this certificate.
    async fn upload(&self, variables: &[(&str, &str)]) -> Result<(), String> {
        let server = Server::start_with(vec![answer(200, &[], "")], Some(self.tls.clone()), None).await;
        upload(&server.endpoint, variables).await
    }
}

fn authority(common_name: &str, alternative_name: Option<&str>) -> CertificateParams {
    let mut parameters = CertificateParams::new(Vec::from_iter(alternative_name.map(String::from))).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

async fn upload(endpoint: &str, variables: &[(&str, &str)]) -> Result<(), String> {
    let url = format!("s3://bucket?endpoint={endpoint}");
    let bucket = Bucket::open(&url, None, &environment(&[KEYS, variables].concat()), PATIENT).unwrap();
    bucket.put("x", "abc".into()).await.map_err(|error| error.to_string())
}

fn with_login(proxy: &Server) -> String {
    proxy.endpoint.replace("://", "://me:p%40ss@")
}

#[tokio::test]
async fn each_variable_can_name_a_self_signed_certificate() {
    for parameters in [authority("store", Some("127.0.0.1")), authority("127.0.0.1", None)] {
        let store = Identity::self_signed(&parameters);
        let missing = format!("{}.missing", store.file);
        for name in ["SSL_CERT_FILE", "AWS_CA_BUNDLE", "CURL_CA_BUNDLE"] {
            store.upload(&[(name, &store.file)]).await.unwrap();
            let variables = [KEYS, &[(name, &missing)]].concat();
            assert!(
                refusal_to_open("s3://bucket?endpoint=https://127.0.0.1:1", None, &variables)
                    .starts_with(name)
            );
        }
        let folders = format!("{missing}:{}", store.folder.path().display());
        store.upload(&[("SSL_CERT_DIR", &folders)]).await.unwrap();
    }
}

#[tokio::test]
async fn a_listed_certificate_needs_the_right_name_dates_and_purpose() {
    let valid = authority("store", Some("127.0.0.1"));
    let mut expired = valid.clone();
    expired.not_after = date_time_ymd(2001, 1, 1);
    let mut early = valid.clone();
    early.not_before = date_time_ymd(3001, 1, 1);
    let mut for_clients = valid;
    for_clients.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);

    for (parameters, expected) in [
        (expired, "expired"),
        (early, "not valid yet"),
        (for_clients, "serverAuth"),
        (authority("other", None), "not made for this host"),
        (authority("127.0.0.1", Some("other.invalid")), "not made for this host"),
    ] {
        let store = Identity::self_signed(&parameters);
        let text = store.upload(&[("SSL_CERT_FILE", &store.file)]).await.unwrap_err();
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn an_unlisted_certificate_needs_a_listed_issuer() {
    let parameters = authority("authority", Some("127.0.0.1"));
    let root_key = KeyPair::generate().unwrap();
    let root = Identity::new(&parameters.self_signed(&root_key).unwrap(), &root_key);
    let variables = [("SSL_CERT_FILE", &*root.file)];
    let text = Identity::self_signed(&parameters).upload(&variables).await.unwrap_err();
    assert!(text.contains("set SSL_CERT_FILE"), "{text}");

    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new(["127.0.0.1".into()]).unwrap();
    let leaf = leaf.signed_by(&key, &Issuer::new(parameters, root_key)).unwrap();
    Identity::new(&leaf, &key).upload(&variables).await.unwrap();
}

#[tokio::test]
async fn a_listed_certificate_signs_only_as_a_valid_authority() {
    let mut application = authority("application", None);
    application.is_ca = IsCa::ExplicitNoCa;
    let mut expired = authority("authority", None);
    expired.not_after = date_time_ymd(2001, 1, 1);

    for (parameters, expected) in [(application, "lacks CA:TRUE"), (expired, "issuer that has expired")] {
        let listed_key = KeyPair::generate().unwrap();
        let listed = Identity::new(&parameters.self_signed(&listed_key).unwrap(), &listed_key);
        let key = KeyPair::generate().unwrap();
        let leaf = CertificateParams::new(["127.0.0.1".into()]).unwrap();
        let leaf = leaf.signed_by(&key, &Issuer::new(parameters, listed_key)).unwrap();
        let text = Identity::new(&leaf, &key).upload(&[("SSL_CERT_FILE", &listed.file)]).await.unwrap_err();
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn a_common_name_counts_unless_the_issuer_has_name_constraints() {
    let only_others = NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other.invalid".to_owned())],
        excluded_subtrees: Vec::new(),
    };
    for (name, constraints, is_accepted) in
        [("127.0.0.1", None, true), ("127.0.0.2", None, false), ("127.0.0.1", Some(only_others), false)]
    {
        let mut parameters = authority("authority", None);
        parameters.name_constraints = constraints;
        let root_key = KeyPair::generate().unwrap();
        let root = Identity::new(&parameters.self_signed(&root_key).unwrap(), &root_key);
        let mut leaf = authority(name, None);
        leaf.is_ca = IsCa::NoCa;
        let key = KeyPair::generate().unwrap();
        let leaf = leaf.signed_by(&key, &Issuer::new(parameters, root_key)).unwrap();
        let uploaded = Identity::new(&leaf, &key).upload(&[("SSL_CERT_FILE", &root.file)]).await;
        assert_eq!(uploaded.is_ok(), is_accepted, "{name}: {uploaded:?}");
    }
}

/// `store.v1.pem` has a certificate of `openssl x509 -req` for 127.0.0.1, and its key. `authority.pem` has signed it.
#[tokio::test]
async fn a_certificate_of_version_1_needs_its_issuer() {
    const STORE: &str = include_str!("store.v1.pem");
    let store = Identity::of_pem(STORE, STORE);
    let issuer = Identity::of_pem(include_str!("authority.pem"), STORE);
    store.upload(&[("SSL_CERT_FILE", &issuer.file)]).await.unwrap();
    let other = Identity::self_signed(&authority("authority", None));
    store.upload(&[("SSL_CERT_FILE", &other.file)]).await.unwrap_err();
}

#[tokio::test]
async fn a_proxy_gets_plain_requests_with_their_whole_url() {
    let proxy = Server::start(vec![answer(200, &[], "")]).await;
    upload("http://store.invalid:9001", &[("HTTP_PROXY", &with_login(&proxy))]).await.unwrap();
    assert_eq!(proxy.requests.lock().unwrap()[0].uri(), "http://store.invalid:9001/bucket/x");
    assert_eq!(proxy.last_header("host"), "store.invalid:9001");
    assert_eq!(proxy.last_header("proxy-authorization"), LOGIN);
}

#[tokio::test]
async fn https_is_tunneled_and_only_the_proxy_gets_its_login() {
    let store = Identity::self_signed(&authority("store", Some("store.invalid")));
    let gateway = Identity::self_signed(&authority("proxy", Some("127.0.0.1")));
    for tls in [None, Some(gateway.tls.clone())] {
        let proxy = Server::start_with(vec![answer(200, &[], ""); 2], tls, Some(store.tls.clone())).await;
        let url = with_login(&proxy);
        let variables =
            [("https_proxy", &*url), ("AWS_CA_BUNDLE", &store.file), ("SSL_CERT_FILE", &gateway.file)];
        upload("https://store.invalid", &variables).await.unwrap();

        let requests = proxy.requests.lock().unwrap();
        assert_eq!(requests[0].method(), "CONNECT");
        assert_eq!(requests[0].uri(), "store.invalid:443");
        assert_eq!(requests[0].headers()["proxy-authorization"], LOGIN);
        assert_eq!(requests[1].uri(), "/bucket/x");
        assert!(!requests[1].headers().contains_key("proxy-authorization"));
    }
}

#[tokio::test]
async fn a_refusal_of_the_proxy_names_the_variable_and_not_the_password() {
    for endpoint in ["http://store.invalid", "https://store.invalid"] {
        let proxy = Server::start(vec![answer(407, &[], "p@ss"); 3]).await;
        let text = upload(endpoint, &[("ALL_PROXY", &with_login(&proxy))]).await.unwrap_err();
        assert_eq!(
            text.replace("tunnel error: ", ""),
            "cannot reach store.invalid (through the proxy in ALL_PROXY): proxy authorization required"
        );
    }
}

/// Returns the variable whose proxy would be used. Nothing is sent.
fn select(destination: &str, variables: &[(&str, &str)]) -> Result<Option<&'static str>, String> {
    match Proxies::new(&environment(variables)).select(&destination.parse().unwrap()) {
        Ok(proxy) => Ok(proxy.map(|proxy| proxy.variable)),
        Err(sentence) => Err(sentence.text),
    }
}

#[test]
fn the_scheme_and_the_exceptions_select_the_proxy() {
    let proxies = ["http_proxy", "HTTP_PROXY", "ALL_PROXY"].map(|name| (name, "127.0.0.1:1"));
    for (destination, exceptions, expected) in [
        ("http://a.invalid", "", Some("http_proxy")),
        ("https://a.invalid", "", Some("ALL_PROXY")),
        ("http://ba.invalid", "a.invalid", Some("http_proxy")),
        ("http://b.a.invalid:9000", "x, a.invalid", None),
        ("http://b.a.invalid", "*.a.invalid", None),
        ("http://192.0.2.1", "192.0.2.0/24", None),
        ("http://192.0.2.1", "*", None),
        ("http://localhost", "", None),
        ("http://127.0.0.1", "", None),
        ("http://[::1]", "", None),
        ("http://[fe80::1]", "", None),
    ] {
        for name in ["no_proxy", "NO_PROXY"] {
            let variables = [&proxies[..], &[(name, exceptions)]].concat();
            assert_eq!(select(destination, &variables), Ok(expected), "{destination}");
        }
    }
}

#[test]
fn an_unusable_proxy_is_neither_bypassed_nor_printed() {
    for url in [
        "socks5://me:hunter2@127.0.0.1:1",
        "http://me:hunter2@127.0.0.1:99999",
        "http://me:1/hunter2@127.0.0.1:1",
        "http://me:a@hunter2@127.0.0.1:1",
        "hunter2 b",
    ] {
        let text = select("https://a.invalid", &[("HTTPS_PROXY", url)]).unwrap_err();
        assert!(text.starts_with("HTTPS_PROXY must") && !text.contains("hunter2"), "{text}");
        assert_eq!(select("https://a.invalid", &[("HTTPS_PROXY", url), ("NO_PROXY", "a.invalid")]), Ok(None));
    }
}

#[tokio::test]
async fn the_credential_service_of_a_container_is_reached_directly_under_any_name() {
    let keys =
        r#"{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t","Expiration":"2200-01-01T00:00:00Z"}"#;
    let service = Server::start(vec![answer(200, &[], keys)]).await;
    let proxy = Server::start(vec![answer(200, &[], "")]).await;
    let token = tempfile::NamedTempFile::new().unwrap();
    // Only the resolver knows that this short form is a loopback address.
    let url = service.endpoint.replace("127.0.0.1", "127.1");
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*url),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
        ("HTTP_PROXY", &proxy.endpoint),
    ];
    upload("http://store.invalid&credentials=instance", &variables).await.unwrap();
    assert_eq!(proxy.last_header("x-amz-security-token"), "t");
}
