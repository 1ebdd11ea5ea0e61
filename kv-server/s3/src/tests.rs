//! Tests against a scripted server on loopback. `jepsen-tests/system/backups` uses a real one.

mod network;

use std::convert::Infallible;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use kv_backup::{Listing, OBJECT_SIZE_MAX, Object, Target};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::address::Address;
use crate::bucket::Bucket;
use crate::environment::Environment;

const KEYS: &[(&str, &str)] = &[("AWS_ACCESS_KEY_ID", "the-id"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];
const PATIENT: Duration = Duration::from_secs(60);

type Answer = Response<Full<Bytes>>;

fn environment(variables: &[(&str, &str)]) -> Environment {
    Environment(variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
}

fn answer(status: u16, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
    let mut builder = Response::builder().status(status).header("etag", "\"1\"");
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(Full::new(body.into())).unwrap()
}

fn refusal(status: u16, code: &str) -> Answer {
    answer(
        status,
        &[],
        format!(
            "<Error><Code>{code}</Code><StringToSign>hunter2</StringToSign><Region>eu-1</Region></Error>"
        ),
    )
}

/// Server that gives its answers in order, and records the requests.
struct Server {
    url: String,
    endpoint: String,
    requests: Arc<Mutex<Vec<Request<Bytes>>>>,
}

impl Server {
    async fn start(answers: Vec<Answer>) -> Self {
        Self::start_with(answers, None, None).await
    }

    /// Starts a server with optional TLS. With `tunnel`, it plays a proxy and the https store behind it.
    #[expect(clippy::disallowed_methods, reason = "a real socket")]
    async fn start_with(answers: Vec<Answer>, tls: Option<TlsAcceptor>, tunnel: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", listener.local_addr().unwrap());
        let url = format!("s3://bucket/a/b/?endpoint={endpoint}");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let script =
            Script { answers: Arc::new(Mutex::new(answers.into_iter())), requests: requests.clone(), tunnel };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                script.clone().serve(stream, tls.clone());
            }
        });
        Self { url, endpoint, requests }
    }

    fn bucket(&self) -> Bucket {
        Bucket::open(&self.url, None, &environment(KEYS), PATIENT).unwrap()
    }

    fn last_header(&self, name: &str) -> String {
        self.requests.lock().unwrap().last().unwrap().headers()[name].to_str().unwrap().into()
    }
}

/// State that the connections of a `Server` share.
#[derive(Clone)]
struct Script {
    answers: Arc<Mutex<std::vec::IntoIter<Answer>>>,
    requests: Arc<Mutex<Vec<Request<Bytes>>>>,
    tunnel: Option<TlsAcceptor>,
}

#[expect(clippy::disallowed_methods, reason = "a real socket")]
impl Script {
    fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, tls: Option<TlsAcceptor>) {
        tokio::spawn(async move {
            let service = service_fn(move |request| self.clone().respond(request));
            let http = http1::Builder::new();
            match tls {
                None => http.serve_connection(TokioIo::new(stream), service).with_upgrades().await.ok(),
                Some(tls) => {
                    let stream = tls.accept(stream).await.ok()?;
                    http.serve_connection(TokioIo::new(stream), service).with_upgrades().await.ok()
                }
            }
        });
    }

    async fn respond(self, mut request: Request<Incoming>) -> Result<Answer, Infallible> {
        let upgrade = hyper::upgrade::on(&mut request);
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        self.requests.lock().unwrap().push(Request::from_parts(head, body));
        let answer = self.answers.lock().unwrap().next().unwrap();
        tokio::spawn(async move {
            if let Ok(stream) = upgrade.await {
                self.clone().serve(TokioIo::new(stream), self.tunnel);
            }
        });
        Ok(answer)
    }
}

struct TemporaryFile(PathBuf);

impl TemporaryFile {
    fn new(name: &str) -> Self {
        Self(std::env::temp_dir().join(format!("kv-s3-{name}-{}", std::process::id())))
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn refusal_to_open(url: &str, file: Option<&Path>, variables: &[(&str, &str)]) -> String {
    let text = Bucket::open(url, file, &environment(variables), PATIENT).err().expect(url).to_string();
    assert!(!text.contains("hunter2"), "{text}");
    text
}

#[test]
fn the_address_overrides_the_environment() {
    let variables = environment(&[("AWS_REGION", "eu-1"), ("AWS_ENDPOINT_URL", "http://one.invalid/")]);
    let address = Address::parse("s3://bucket", &variables).unwrap();
    assert_eq!((&*address.endpoint, &*address.region), ("http://one.invalid", "eu-1"));
    let url = "s3://bucket/p?region=eu-2&endpoint=https%3A%2F%2Ftwo.invalid:9000&addressing=virtual";
    let address = Address::parse(url, &variables).unwrap();
    assert_eq!((&*address.endpoint, &*address.region), ("https://bucket.two.invalid:9000", "eu-2"));
}

#[test]
fn bad_addresses_are_refused_without_repeating_them() {
    for (url, expected) in [
        ("s3://", "the bucket"),
        ("s3://id:hunter2@bucket/p", "backup_credentials_file"),
        ("s3://bucket/a/../b", "the prefix"),
        ("s3://bucket?secret=hunter2", "only the parameters"),
        ("s3://bucket?region=a/b", "region"),
        ("s3://bucket?endpoint=127.0.0.1:9000", "endpoint must"),
        ("s3://bucket?endpoint=http://127.0.0.1:99999", "endpoint must"),
        ("s3://bucket?endpoint=http://id:hunter2@127.0.0.1", "endpoint must"),
    ] {
        let text = refusal_to_open(url, None, KEYS);
        assert!(text.contains(expected), "{url}: {text}");
    }
}

#[test]
fn missing_credentials_are_refused_instead_of_asking_a_metadata_service() {
    let url = "s3://bucket?endpoint=http://127.0.0.1:1";
    assert!(refusal_to_open(url, None, &[]).starts_with("S3 needs credentials"));
    assert!(refusal_to_open(url, None, &[("AWS_ROLE_ARN", "role")]).starts_with("S3 needs credentials"));
    assert_eq!(refusal_to_open(url, None, &KEYS[1..]), "the environment has no AWS_ACCESS_KEY_ID");

    let file = TemporaryFile::new("refused");
    assert!(refusal_to_open(url, Some(&file.0), KEYS).starts_with("cannot read"));
    for (content, expected) in [
        ("hunter2", "has no AWS_ACCESS_KEY_ID"),
        ("aws_access_key_id = hunter2", "has no AWS_SECRET_ACCESS_KEY"),
        ("[a]\nx=1\n[b]\nx=1", "has no section [default]"),
        ("aws_access_key_id=a\u{1}b\naws_secret_access_key=hunter2", "not printable ASCII"),
    ] {
        std::fs::write(&file.0, content).unwrap();
        let text = refusal_to_open(url, Some(&file.0), KEYS);
        assert!(text.ends_with(expected) && !text.contains("hunter2"), "{text}");
    }
    let keys_as_name = refusal_to_open(url, Some("aws_secret_access_key=hunter2".as_ref()), KEYS);
    assert!(!keys_as_name.contains("hunter2"), "{keys_as_name}");
}

#[tokio::test]
async fn each_request_is_signed_with_the_current_file() {
    let contents = [
        "[other]\naws_access_key_id = no\n[default]\naws_access_key_id = id0\naws_secret_access_key = s\n",
        "\u{feff}[only]\r\n# aws_access_key_id = no\r\naws_access_key_id=id1\r\naws_secret_access_key=s\r\n",
        "export AWS_ACCESS_KEY_ID=\"id2\"\nAWS_SECRET_ACCESS_KEY='s'\nAWS_SESSION_TOKEN=t==",
    ];
    let server = Server::start(contents.iter().map(|_| answer(200, &[], "")).collect()).await;
    let file = TemporaryFile::new("rotated");
    std::fs::write(&file.0, contents[0]).unwrap();
    let bucket = Bucket::open(&server.url, Some(&file.0), &environment(KEYS), PATIENT).unwrap();
    for (index, content) in contents.iter().enumerate() {
        std::fs::write(&file.0, content).unwrap();
        bucket.put("x", Bytes::new()).await.unwrap();
        assert!(server.last_header("authorization").contains(&format!("Credential=id{index}/")));
    }
    assert_eq!(server.last_header("x-amz-security-token"), "t==");

    std::fs::remove_file(&file.0).unwrap();
    let error = bucket.get("x", 0..1).await.unwrap_err();
    assert_ne!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().starts_with("cannot read the S3 credentials"), "{error}");
}

#[tokio::test]
async fn a_busy_store_gets_the_whole_object_three_times_at_most() {
    let mut answers: Vec<_> = (0..5).map(|_| refusal(503, "SlowDown")).collect();
    answers.push(answer(200, &[], ""));
    let server = Server::start(answers).await;
    let error = server.bucket().put("c/d", "content".into()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot write s3://bucket/a/b/c/d: the store answered 503 Service Unavailable (SlowDown)"
    );
    server.bucket().put("c/d", "content".into()).await.unwrap();
    for request in server.requests.lock().unwrap().iter() {
        assert_eq!(request.uri(), "/bucket/a/b/c/d");
        assert_eq!(request.body(), "content");
    }
}

#[tokio::test]
async fn a_read_ends_where_the_object_does() {
    let headers = [("content-range", "bytes 2-4/5"), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")];
    let answers =
        vec![answer(206, &headers, "cde"), answer(200, &headers, "cde"), refusal(416, "InvalidRange")];
    let server = Server::start(answers).await;
    assert_eq!(server.bucket().get("x", 2..5).await.unwrap(), "cde");
    assert_eq!(server.bucket().get("x", 2..u64::MAX).await.unwrap(), "cde");
    assert_eq!(server.last_header("range"), format!("bytes=2-{}", OBJECT_SIZE_MAX + 1));
    assert_eq!(server.bucket().get("x", 9..10).await.unwrap(), "");
}

#[tokio::test]
async fn a_listing_has_all_pages_and_no_folder_marker() {
    let object = |key| {
        format!(
            "<Contents><Key>{key}</Key><Size>3</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let page = |content: String| answer(200, &[], format!("<ListBucketResult>{content}</ListBucketResult>"));
    let server = Server::start(vec![
        page(object("a/b/") + "<NextContinuationToken>more</NextContinuationToken>"),
        page(object("a/b/x") + "<CommonPrefixes><Prefix>a/b/f/</Prefix></CommonPrefixes>"),
    ])
    .await;
    let expected = Listing { folders: vec!["f".into()], objects: vec![Object { name: "x".into(), size: 3 }] };
    assert_eq!(server.bucket().list("").await.unwrap(), expected);
}

#[tokio::test]
async fn failures_are_sentences_and_only_a_missing_object_is_not_found() {
    for (answer, expected) in [
        (refusal(404, "NoSuchKey"), "the object does not exist"),
        (refusal(404, "NoSuchBucket"), "the bucket does not exist"),
        (answer(404, &[], "<html>hunter2</html>"), "the store answered 404 Not Found"),
        (refusal(403, "SignatureDoesNotMatch"), "the secret key does not match the access key"),
        (refusal(400, "AuthorizationHeaderMalformed"), "add region=eu-1 to the address"),
        (answer(301, &[("x-amz-bucket-region", "eu-2")], ""), "add region=eu-2 to the address"),
        (answer(200, &[], "<html>hunter2</html>"), "check the endpoint"),
        (answer(200, &[], vec![0; OBJECT_SIZE_MAX + 1]), "more than 16 MiB"),
    ] {
        let server = Server::start(vec![answer]).await;
        let error = server.bucket().get("x", 0..1).await.unwrap_err();
        let text = error.to_string();
        assert!(text.ends_with(expected) && !text.contains("hunter2"), "{text}");
        assert_eq!(error.kind() == ErrorKind::NotFound, expected == "the object does not exist", "{text}");
    }
}

#[tokio::test]
async fn deleting_needs_the_bucket_but_not_the_object() {
    let server = Server::start(vec![refusal(404, "NoSuchKey"), refusal(404, "NoSuchBucket")]).await;
    server.bucket().delete("x").await.unwrap();
    server.bucket().delete("x").await.unwrap_err();
}

#[tokio::test]
async fn a_silent_store_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = listener.local_addr().unwrap();
    let url = format!("s3://bucket?endpoint=http://{host}");
    let bucket = Bucket::open(&url, None, &environment(KEYS), Duration::from_millis(20)).unwrap();
    assert_eq!(bucket.list("").await.unwrap_err().to_string(), format!("{host} did not answer within 20ms"));
}

fn refusal_with(status: u16, code: &str, message: &str) -> Answer {
    answer(status, &[], format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"))
}

#[tokio::test]
async fn an_upload_has_the_signed_checksum_that_object_lock_requires() {
    let server = Server::start(vec![answer(200, &[], "")]).await;
    server.bucket().put("x", "abc".into()).await.unwrap();
    assert_eq!(server.last_header("x-amz-checksum-sha256"), "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=");
    assert!(server.last_header("authorization").contains("x-amz-checksum-sha256"));
}

#[tokio::test]
async fn checksums_are_omitted_only_while_the_store_rejects_them() {
    for unsupported in [
        refusal(501, "NotImplemented"),
        refusal_with(400, "InvalidArgument", "Unsupported header 'x-amz-checksum-sha256'"),
    ] {
        let server = Server::start(vec![
            refusal_with(400, "BadDigest", "The checksum does not match"),
            unsupported,
            answer(200, &[], ""),
            refusal_with(400, "InvalidRequest", "Object Lock needs a checksum"),
            answer(200, &[], ""),
        ])
        .await;
        let bucket = server.bucket();
        for succeeds in [false, true, false, true] {
            assert_eq!(bucket.put("x", "abc".into()).await.is_ok(), succeeds);
        }

        let requests = server.requests.lock().unwrap();
        let checksums: Vec<_> =
            requests.iter().map(|request| request.headers().contains_key("x-amz-checksum-sha256")).collect();
        assert_eq!(checksums, [true, true, false, false, true]);
    }
}

#[tokio::test]
async fn the_message_of_the_store_is_quoted_as_one_bounded_line_without_secrets() {
    let variables = [("AWS_SESSION_TOKEN", "the-id&more"), ("HTTP_PROXY", "http://me:p%40ss@127.0.0.1:1")];
    let variables = environment(&[KEYS, &variables].concat());
    for (message, expected) in [
        ("Quota of &quot;a&#34; &gt; 1", "Quota of 'a' > 1"),
        ("<![CDATA[a < b]]>", "a < b"),
        ("a & b", "a & b"),
        (" a\r\n b&#10;c\u{1b}d\u{202e}e\u{2028}f", "a b c d e f"),
        ("the-id hunter2 the-id&amp;more p@ss bWU6cEBzcw==", "*** *** *** *** ***"),
        (&format!("bad Signature={}", "0f".repeat(32)), "bad ***"),
        (&format!("{} hunter2 more", "é".repeat(396)), &format!("{} ***...", "é".repeat(396))),
    ] {
        let server = Server::start(vec![refusal_with(403, "AccessDenied", message)]).await;
        let bucket = Bucket::open(&server.url, None, &variables, PATIENT).unwrap();
        let text = bucket.put("x", Bytes::new()).await.unwrap_err().to_string();
        assert!(text.ends_with(&format!("these credentials; the store says \"{expected}\"")), "{text}");
    }
}
