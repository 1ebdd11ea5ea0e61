//! HTTP proxies that the environment names.
//!
//! Messages name the variable and never its value, which can hold a password.

use std::error::Error;
use std::io::{self, ErrorKind, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::BoxFuture;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Uri, header};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use object_store::client::HttpRequest;
use tokio::net::TcpStream;
use tower_service::Service;

use crate::address::has_valid_host_and_port;
use crate::environment::Environment;
use crate::failure::Sentence;

/// URL for a `Matcher` that needs one where it makes no difference. It is never contacted.
const PLACEHOLDER: &str = "http://placeholder.invalid";

/// Proxy for each scheme of a destination. The default has none.
#[derive(Debug, Default)]
pub(crate) struct Proxies {
    http: Setting,
    https: Setting,
    /// Matcher that intercepts every host outside of `NO_PROXY`, if that is set.
    scope: Option<Matcher>,
}

#[derive(Debug, Default)]
enum Setting {
    #[default]
    Direct,
    Proxy(Proxy),
    /// Fails the requests that need it, not the start of the node: the variable may be meant for other programs.
    Invalid {
        variable: &'static str,
    },
}

#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) variable: &'static str,
    address: Intercept,
}

impl Proxies {
    pub(crate) fn new(environment: &Environment) -> Self {
        let exceptions = environment.get("no_proxy").or_else(|| environment.get("NO_PROXY"));
        // The library applies `*` to names only, and not to IP addresses.
        if exceptions.is_some_and(|list| list.split(',').any(|entry| entry.trim() == "*")) {
            return Self::default();
        }
        Self {
            http: Setting::read(environment, ["http_proxy", "HTTP_PROXY"]),
            https: Setting::read(environment, ["https_proxy", "HTTPS_PROXY"]),
            scope: exceptions
                .map(|list| Matcher::builder().all(PLACEHOLDER).no(list.replace("*.", ".")).build_lossy()),
        }
    }

    /// Returns the proxy for a destination, or `None` if it is reached directly.
    pub(crate) fn select(&self, destination: &Uri) -> Result<Option<&Proxy>, Sentence> {
        let is_excepted = self.scope.as_ref().is_some_and(|scope| scope.intercept(destination).is_none());
        if is_excepted || destination.host().is_some_and(is_local) {
            return Ok(None);
        }

        let setting = if is_plain(destination) { &self.http } else { &self.https };
        match setting {
            Setting::Direct => Ok(None),
            Setting::Proxy(proxy) => Ok(Some(proxy)),
            Setting::Invalid { variable } => Err(Sentence {
                kind: ErrorKind::InvalidInput,
                text: format!(
                    "{variable} must have the form http(s)://[USER:PASSWORD@]HOST:PORT, with a percent-encoded \
                     password; to use no proxy, add the store to NO_PROXY"
                ),
            }),
        }
    }

    /// Returns the passwords of the proxies, in clear text and as they are sent.
    pub(crate) fn secrets(&self) -> Vec<String> {
        let mut secrets = Vec::new();
        for setting in [&self.http, &self.https] {
            if let Setting::Proxy(proxy) = setting
                && let Some(header) = proxy.address.basic_auth().and_then(|header| header.to_str().ok())
                && let Some(encoded) = header.strip_prefix("Basic ")
                && let Ok(login) = BASE64_STANDARD.decode(encoded)
                && let Some((_, password)) = String::from_utf8_lossy(&login).split_once(':')
            {
                secrets.extend([encoded.to_owned(), password.to_owned()]);
            }
        }
        secrets
    }
}

impl Setting {
    fn read(environment: &Environment, variables: [&'static str; 2]) -> Self {
        for variable in variables.into_iter().chain(["all_proxy", "ALL_PROXY"]) {
            if let Some(value) = environment.get(variable) {
                return match parse(value) {
                    Some(address) => Self::Proxy(Proxy { variable, address }),
                    None => Self::Invalid { variable },
                };
            }
        }
        Self::Direct
    }
}

impl Proxy {
    /// Adds the login to a request that the proxy forwards. Inside a tunnel, the header would reach the store.
    pub(crate) fn authorize(&self, request: &mut HttpRequest) {
        if is_plain(request.uri())
            && let Some(login) = self.address.basic_auth()
        {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, login.clone());
        }
    }
}

fn parse(url: &str) -> Option<Intercept> {
    let matcher = Matcher::builder().all(url.trim_end_matches('/')).build_lossy();
    let address = matcher.intercept(&Uri::from_static(PLACEHOLDER))?;
    let is_http = matches!(address.uri().scheme_str(), Some("http" | "https"));
    // With a bare '/', '#' or '@' in the password, a part of the login would be taken for the host.
    let is_unambiguous = url.matches('@').count() == usize::from(address.basic_auth().is_some());
    (is_http && is_unambiguous && has_valid_host_and_port(address.uri())).then_some(address)
}

fn is_plain(destination: &Uri) -> bool {
    destination.scheme_str() == Some("http")
}

/// Returns whether a host would mean another machine to a proxy.
fn is_local(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback() || address.is_unicast_link_local(),
        Err(_) => host.rsplit('.').next().is_some_and(|label| label.eq_ignore_ascii_case("localhost")),
    }
}

/// Connector that reaches a destination directly, through a forwarding proxy (http), or through a tunnel (https).
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(crate) direct: HttpConnector,
    pub(crate) to_proxy: HttpsConnector<HttpConnector>,
    pub(crate) proxies: Arc<Proxies>,
}

impl Service<Uri> for Dialer {
    type Response = Stream;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Stream, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        // Both connectors use the system's resolver, which is always ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        let Self { mut direct, mut to_proxy, proxies } = self.clone();
        Box::pin(async move {
            let Some(Proxy { address, .. }) = proxies.select(&destination)? else {
                let inner = MaybeHttpsStream::Http(direct.call(destination).await?);
                return Ok(Stream { inner, is_forwarded: false });
            };
            if is_plain(&destination) {
                return Ok(Stream { inner: to_proxy.call(address.uri().clone()).await?, is_forwarded: true });
            }

            let mut tunnel = Tunnel::new(address.uri().clone(), to_proxy);
            if let Some(login) = address.basic_auth() {
                tunnel = tunnel.with_auth(login.clone());
            }
            Ok(Stream { inner: tunnel.call(destination).await?, is_forwarded: false })
        })
    }
}

/// Connection to a store or a proxy.
pub(crate) struct Stream {
    inner: MaybeHttpsStream<TokioIo<TcpStream>>,
    /// A proxy reads the requests, so hyper must send whole URLs instead of paths.
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.inner.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, data)
    }

    // Without vectored writes, hyper copies each upload into its own buffer.
    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
