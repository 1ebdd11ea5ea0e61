//! HTTP client for `object_store`, with limits on time and memory.
#![allow(
    clippy::disallowed_methods,
    reason = "real sockets on a real tokio runtime: simulations use another target"
)]

use std::error::Error;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::{Response, StatusCode, header};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kv_backup::OBJECT_SIZE_MAX;
use kv_x509::Refusal;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::ClientConfig;

use crate::failure::{Sentence, is_word, wrong_region};
use crate::proxy::{Dialer, Proxies};

/// Time that the store may take to begin its answer, or to continue it.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Below the 20 s after which AWS closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Slowest transfer that does not time out.
const BYTES_PER_SECOND_MIN: usize = 128 * 1024;

/// Pauses before the second and third attempt. They are few and short, because the uploader tries again by itself.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];

/// Maker of the clients for the store and for the services that hand out credentials.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) tls: Arc<ClientConfig>,
    pub(crate) proxies: Arc<Proxies>,
    pub(crate) silence_max: Duration,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));

        // The inner TLS layer is for a proxy with an https address, the outer one for the store.
        let to_proxy = HttpsConnector::from((tcp.clone(), Arc::clone(&self.tls)));
        let dialer = Dialer { direct: tcp, to_proxy, proxies: Arc::clone(&self.proxies) };
        let mut connector = HttpsConnector::from((dialer, Arc::clone(&self.tls)));
        if options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() != Some("true") {
            connector.enforce_https();
        }

        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Ok(HttpClient::new(Transport {
            client,
            proxies: Arc::clone(&self.proxies),
            silence_max: self.silence_max,
        }))
    }
}

#[derive(Debug)]
struct Transport {
    client: Client<HttpsConnector<Dialer>, HttpRequestBody>,
    proxies: Arc<Proxies>,
    silence_max: Duration,
}

impl HttpService for Transport {
    fn call<'a: 'b, 'b>(&'a self, request: HttpRequest) -> BoxFuture<'b, Result<HttpResponse, HttpError>>
    where
        Self: 'b,
    {
        Box::pin(async move {
            self.send(&request).await.map_err(|sentence| HttpError::new(HttpErrorKind::Unknown, sentence))
        })
    }
}

impl Transport {
    /// Sends a request, and again after a broken connection or a busy store. All our requests are idempotent.
    async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, Sentence> {
        for pause in RETRY_PAUSES {
            match self.attempt(request).await {
                Ok(response) if is_transient(response.status()) => sleep(pause).await,
                Err(sentence) if sentence.kind == ErrorKind::NotConnected => sleep(pause).await,
                outcome => return outcome,
            }
        }
        self.attempt(request).await
    }

    async fn attempt(&self, request: &HttpRequest) -> Result<HttpResponse, Sentence> {
        // The rest of the URL can hold a token.
        let mut host =
            request.uri().authority().map_or("the store", |authority| authority.as_str()).to_owned();
        let mut request = request.clone();
        let proxy = self.proxies.select(request.uri())?;
        if let Some(proxy) = proxy {
            host += &format!(" (through the proxy in {})", proxy.variable);
            proxy.authorize(&mut request);
        }
        let host = host.as_str();

        let time_max = self.time_for(request.body().content_length());
        let response = match timeout(time_max, self.client.request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(disconnected(host, &error)),
            Err(_) => return Err(timed_out(host, time_max)),
        };
        if response.status().is_redirection() {
            return Err(redirected(host, &response));
        }
        if proxy.is_some() && response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            let text = format!("cannot reach {host}: proxy authorization required");
            return Err(Sentence { kind: ErrorKind::PermissionDenied, text });
        }

        let (mut head, body) = response.into_parts();
        // `rclone serve s3` answers a request for a range with the right bytes and the wrong status.
        if head.status == StatusCode::OK && head.headers.contains_key(header::CONTENT_RANGE) {
            head.status = StatusCode::PARTIAL_CONTENT;
        }
        let time_max = self.time_for(OBJECT_SIZE_MAX);
        match timeout(time_max, self.receive(host, body)).await {
            Ok(content) => Ok(HttpResponse::from_parts(head, content?.into())),
            Err(_) => Err(timed_out(host, time_max)),
        }
    }

    /// Returns a whole body. A page of a listing is smaller than the largest object.
    async fn receive(&self, host: &str, mut body: Incoming) -> Result<Vec<u8>, Sentence> {
        let announced = body.size_hint().lower().min(OBJECT_SIZE_MAX as u64);
        let mut content = Vec::with_capacity(announced as usize);
        loop {
            let frame = match timeout(self.silence_max, body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                Ok(Some(Err(error))) => return Err(disconnected(host, &error)),
                Ok(None) => return Ok(content),
                Err(_) => return Err(timed_out(host, self.silence_max)),
            };
            let Some(data) = frame.data_ref() else { continue };
            if content.len() + data.len() > OBJECT_SIZE_MAX {
                let text = format!("{host} sent an answer of more than {} MiB", OBJECT_SIZE_MAX >> 20);
                return Err(Sentence { kind: ErrorKind::Other, text });
            }
            content.extend_from_slice(data);
        }
    }

    fn time_for(&self, bytes: usize) -> Duration {
        self.silence_max + Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64)
    }
}

fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
}

fn timed_out(host: &str, time: Duration) -> Sentence {
    Sentence { kind: ErrorKind::TimedOut, text: format!("{host} did not answer within {time:?}") }
}

fn disconnected(host: &str, error: &(dyn Error + 'static)) -> Sentence {
    // The outer errors only say "client error (Connect)".
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let mut text = format!("cannot reach {host}: {cause}");
    if let Some(refusal) = Refusal::behind(error) {
        text = format!("cannot reach {host}: its certificate {refusal}");
        if matches!(refusal, Refusal::UnknownIssuer | Refusal::BadSignature) {
            text += "; set SSL_CERT_FILE to the certificate of its authority, or to its own";
        }
    } else if text.contains("InvalidContentType") {
        text = format!("{host} does not speak TLS; check whether the endpoint should begin with http://");
    }
    Sentence { kind: ErrorKind::NotConnected, text }
}

/// Redirects are not followed: a signature is valid for one host and region only.
fn redirected(host: &str, response: &Response<Incoming>) -> Sentence {
    let region = response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
    let text = match region {
        Some(region) if is_word(region) => wrong_region(region),
        _ => format!("{host} redirects to another address; check the endpoint and the region"),
    };
    Sentence { kind: ErrorKind::InvalidInput, text }
}
