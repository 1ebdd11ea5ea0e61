//! Calls to one member of etcd, with timeouts, and a new connection or login whenever one is needed.

use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use kv_client::api::SourceConfig;
use kv_server_cluster::standby::source::{Pair, SourceError};
use kv_x509::{Authorities, ServerVerifier, provider};
use prost::Message;
use rpc_core::runtime::Runtime;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::sign::SingleCertAndKey;

use super::connection::{Connection, Failure, STATUS};
use crate::etcd::message::{
    AuthenticateRequest, AuthenticateResponse, Empty, ResponseHeader, StatusResponse,
};
use crate::tls::certificates::certificates;
use crate::tls::{Tls, TlsError};

/// Settings for all connections to one etcd.
pub(super) struct Dialer {
    runtime: Runtime,
    /// `None` if no certificate authority is given.
    tls: Option<TlsConnector>,
    login: Option<AuthenticateRequest>,
}

/// Way to one member.
pub(super) struct Channel {
    dialer: Arc<Dialer>,
    name: String,
    url: Uri,
    /// Connection that short calls share.
    shared: Mutex<Option<Connection>>,
}

impl Dialer {
    pub(super) fn new(runtime: Runtime, config: &SourceConfig) -> Result<Self, String> {
        let is_secure = config.endpoints.iter().any(|url| url.starts_with("https://"));
        if is_secure && config.authorities.is_none() {
            return Err(
                "an endpoint with https needs the certificate authority of etcd (--cacert)".to_owned()
            );
        }
        let login = config
            .user
            .clone()
            .map(|name| AuthenticateRequest { name, password: config.password.clone().unwrap_or_default() });
        let tls =
            config.authorities.as_ref().map(|authorities| connector(authorities, config)).transpose()?;
        Ok(Self { runtime, tls, login })
    }
}

fn connector(authorities: &[u8], config: &SourceConfig) -> Result<TlsConnector, String> {
    let listed = certificates(authorities).map_err(|problem| format!("--cacert {problem}"))?;
    let verifier = Arc::new(ServerVerifier::AlternativeName(Authorities::from_bundle(&listed)));
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder =
        builder.map_err(|error| error.to_string())?.dangerous().with_custom_certificate_verifier(verifier);
    let mut tls = match (&config.certificate, &config.private_key) {
        (None, None) => builder.with_no_client_auth(),
        (Some(certificate), Some(key)) => {
            let own = Tls { certificate: certificate.to_vec(), key: key.to_vec() };
            let pair = own.pair().map_err(|error| match error {
                TlsError::Certificate(problem) => format!("--cert {problem}"),
                TlsError::Key(problem) => format!("--key {problem}"),
            })?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
        }
        _ => return Err("--cert and --key need each other".to_owned()),
    };
    tls.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsConnector::from(Arc::new(tls)))
}

impl Channel {
    pub(super) fn new(dialer: Arc<Dialer>, name: &str) -> Result<Self, String> {
        let is_plain = |url: &Uri| {
            matches!(url.scheme_str(), Some("http" | "https"))
                && url.authority().is_some_and(|authority| !authority.as_str().contains('@'))
                && url.path_and_query().is_none_or(|path| path == "/")
        };
        let url = name.parse().ok().filter(is_plain);
        let url = url.ok_or("an endpoint of etcd has the form http://HOST:PORT or https://HOST:PORT")?;
        Ok(Self { dialer, name: name.to_owned(), url, shared: Mutex::default() })
    }

    /// Returns the URL as it was given.
    pub(super) fn url(&self) -> &str {
        &self.name
    }

    /// Performs a call whose answer is small.
    pub(super) async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        self.call_within(TIMEOUT, method, request).await
    }

    /// Performs a call whose answer may have some MiB.
    pub(super) async fn call_large<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        self.call_within(LARGE_TIMEOUT, method, request).await
    }

    /// Returns a connection for a stream alone. One that is read slowly would hold up the other calls.
    pub(super) async fn for_stream(&self) -> Result<Connection, Failure> {
        let token = self.connection().await?.token;
        let mut connection = self.connect().await?;
        connection.token = token;
        Ok(connection)
    }

    /// Returns the id of the member's cluster. It needs no quorum, unless etcd wants a login for it.
    pub(super) async fn cluster_id(&self) -> Result<u64, Failure> {
        let connection = self.connect().await?;
        let answer: StatusResponse = match self.within(TIMEOUT, connection.call(STATUS, &Empty {})).await {
            Err(failure) if failure.needs_login() => self.call(STATUS, &Empty {}).await?,
            answer => answer?,
        };
        Ok(answer.header.unwrap_or_default().cluster_id)
    }

    /// Returns whether a server with a valid certificate is there. With TLS 1.3, that does not mean that it accepts ours.
    pub(super) async fn has_tls_server(&self) -> bool {
        let Some(tls) = self.dialer.tls.as_ref().filter(|_| self.is_secure()) else { return false };
        let handshake =
            async { Connection::secure(&self.url, Connection::reach(&self.url).await?, tls).await };
        self.within(TIMEOUT, handshake).await.is_ok()
    }

    pub(super) fn is_secure(&self) -> bool {
        self.url.scheme_str() == Some("https")
    }

    pub(super) async fn within<T>(
        &self,
        timeout: Duration,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.dialer.runtime.timeout(timeout, work).await.unwrap_or(Err(Failure::Silent))
    }

    async fn call_within<A: Message + Default>(
        &self,
        timeout: Duration,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        let mut is_repeat = false;
        loop {
            let connection = self.connection().await?;
            let failure = match self.within(timeout, connection.call(method, request)).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            // The connection or the token may be left from before a restart of the member. All calls can be repeated.
            let is_outdated = failure.needs_login() || matches!(failure, Failure::Closed(_));
            if is_outdated || matches!(failure, Failure::Silent) {
                *self.shared.lock().await = None;
            }
            if !is_outdated || std::mem::replace(&mut is_repeat, true) {
                return Err(failure);
            }
        }
    }

    async fn connection(&self) -> Result<Connection, Failure> {
        // Callers that wait for another one's attempt give up with it.
        let mut shared = self.within(LOGIN_TIMEOUT, async { Ok(self.shared.lock().await) }).await?;
        if let Some(connection) = &*shared {
            return Ok(connection.clone());
        }
        let mut connection = self.connect().await?;
        connection.token = self.log_in(&connection).await?;
        Ok(shared.insert(connection).clone())
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let Dialer { runtime, tls, .. } = &*self.dialer;
        let is_secure = self.is_secure();
        let tls = tls.as_ref().filter(|_| is_secure);
        let reached = runtime.timeout(TIMEOUT, Connection::reach(&self.url)).await;
        let stream = reached.map_err(|_| Failure::Absent("no answer in time".to_owned()))??;
        if is_secure && tls.is_none() {
            return Err(Failure::Tls("no certificate authority is known".to_owned()));
        }
        self.within(TIMEOUT, Connection::open(runtime, &self.url, stream, tls)).await
    }

    async fn log_in(&self, connection: &Connection) -> Result<Option<String>, Failure> {
        let Some(login) = &self.dialer.login else { return Ok(None) };
        match self.within(LOGIN_TIMEOUT, connection.call("etcdserverpb.Auth/Authenticate", login)).await {
            Ok(AuthenticateResponse { token, .. }) => Ok(Some(token)),
            Err(Failure::Status { message, .. }) if message.contains("authentication is not enabled") => {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Returns the header of an answer, if that is from the source.
pub(super) fn check_header(
    pair: Pair,
    header: Option<ResponseHeader>,
) -> Result<ResponseHeader, SourceError> {
    let header = header.ok_or_else(|| SourceError::Refused("an answer has no header".to_owned()))?;
    pair.check(header.cluster_id.into())?;
    Ok(header)
}

const TIMEOUT: Duration = Duration::from_secs(2);
/// A login waits for a hash by bcrypt.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const LARGE_TIMEOUT: Duration = Duration::from_secs(30);
