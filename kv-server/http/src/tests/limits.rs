//! Limits, web pages, TLS, and errors at the start.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use hyper::Request;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kv_x509::provider;
use rpc_core::driver::system;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::Port;
use super::http_client::{Body, Lines};
use crate::config::Config;
use crate::memory::limits::{HEAD_SIZE_MAX, Limits};
use crate::server::open;
use crate::tls::Tls;
use crate::tls::clients::ClientAuthorities;

#[tokio::test]
async fn headers_that_are_too_large_or_too_many_are_refused() {
    let port = Port::open().await;
    let head = |headers: String| format!("GET /version HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
    for (headers, status) in [
        // What arrives at once may be larger than the limit.
        (format!("a: {}\r\n", "x".repeat(2 * HEAD_SIZE_MAX)), 431),
        ("a: b\r\n".repeat(100), 431),
        ("a: b\r\n".repeat(98), 200),
    ] {
        let mut stream = TcpStream::connect(port.serving.address()).await.unwrap();
        // The port may answer before it has read everything.
        let _ = stream.write_all(head(headers).as_bytes()).await;
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer, format!("HTTP/1.1 {status}").as_bytes());
    }
}

#[tokio::test]
async fn requests_on_too_many_connections_are_refused() {
    let port = Port::with(Limits { connections: 1, ..Limits::default() }, |_| ()).await;
    let mut first = port.client().await;
    assert_eq!(first.send("GET", "/kv/a", &[], "").await.status, 404);
    let refused = port.plain("GET", "/kv/a", "").await;
    assert_eq!((refused.status.as_u16(), refused.header("retry-after")), (503, "1"));
    assert!(refused.text().contains("too many connections"), "{}", refused.text());
    assert_eq!(port.plain("GET", "/livez", "").await.status, 200, "the node is not restarted for that");
    assert_eq!(first.send("GET", "/kv/a", &[], "").await.status, 404, "the first one still works");
}

#[tokio::test]
async fn foreign_web_pages_are_refused() {
    let port = Port::open().await;
    // The second page has made its own name resolve to this machine.
    for (name, value) in [("origin", "https://evil.example"), ("host", "evil.example:2379")] {
        for path in ["/kv/a", "/v3/kv/put"] {
            let request = Request::put(path).header(name, value).body(Bytes::from("{}").into()).unwrap();
            let mut client = port.client().await;
            let response = client.requests.send_request(request).await.unwrap();
            assert_eq!(response.status(), 403, "{name} {path}");
            let text = Lines::new(response.into_body()).rest().await;
            assert!(
                text.windows(value.len()).any(|part| part == value.as_bytes()),
                "{name} {path}: {text:?}"
            );
        }
    }
    assert_eq!(port.plain("GET", "/kv/a", "").await.status, 404);
}

#[tokio::test]
async fn tls_serves_http_2() {
    // Self-signed, for `localhost`, from 2020 to 2120.
    let (certificate, key) =
        (include_bytes!("localhost.pem").to_vec(), include_bytes!("localhost.key").to_vec());
    let root = CertificateDer::from_pem_slice(&certificate).unwrap();
    let tls = Tls { certificate, key };
    let port = Port::with(Limits::default(), |config| config.tls = Some(tls)).await;
    port.put("a", "1").await;

    let mut roots = RootCertStore::empty();
    roots.add(root).unwrap();
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TcpStream::connect(port.serving.address()).await.unwrap();
    let stream =
        TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream).await.unwrap();
    let (mut requests, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let runtime = system::runtime(tokio::runtime::Handle::current());
    runtime.spawn("client", async move { drop(connection.await) });
    let request = Request::get("https://localhost/kv/a").body(Body::from(Bytes::new())).unwrap();
    let response = requests.send_request(request).await.unwrap();
    assert_eq!(Lines::new(response.into_body()).rest().await, "1");
}

#[tokio::test]
async fn a_bad_configuration_is_refused_at_once() {
    let port = Port::open().await;
    let start = |change: &dyn Fn(&mut Config)| {
        let mut config = Config::new((Ipv4Addr::LOCALHOST, 0).into());
        change(&mut config);
        let node = port.node.clone();
        open(port.runtime.clone().into(), config, Limits::default(), node, Box::pin(std::future::pending()))
            .unwrap_err()
    };
    let address = port.serving.address();
    let taken = start(&|config| config.listen = address);
    assert_eq!(taken.kind(), ErrorKind::AddrInUse);
    assert_eq!(
        taken.to_string(),
        format!("the HTTP port {address} cannot be opened: another program uses it")
    );
    for (token, part) in [("", "at least one character"), ("a b", "visible ASCII")] {
        assert!(start(&|config| config.token = Some(token.to_owned())).to_string().contains(part));
    }
    let tls = |certificate: &str| Tls { certificate: certificate.into(), key: Vec::new() };
    let missing = start(&|config| config.tls = Some(tls("")));
    assert_eq!(missing.to_string(), "the TLS certificate is empty");
    let authorities = Arc::new(ClientAuthorities::new(include_bytes!("authority.pem")).unwrap());
    let plain = start(&|config| config.client_authorities = Some(Arc::clone(&authorities)));
    assert_eq!(plain.to_string(), "the HTTP port needs a TLS certificate to ask clients for theirs");
}
