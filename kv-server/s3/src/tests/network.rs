//! Tests of proxies and certificates.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use tempfile::TempDir;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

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
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("ca.pem").display().to_string();
        std::fs::write(&file, certificate.pem()).unwrap();
        let config = ServerConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )
            .unwrap();
        Self { tls: std::sync::Arc::new(config).into(), folder, file }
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
        (for_clients, "InvalidPurpose"),
        (authority("other", None), "not valid for name"),
        (authority("127.0.0.1", Some("other.invalid")), "not valid for name"),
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
