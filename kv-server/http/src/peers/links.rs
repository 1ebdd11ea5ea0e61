//! Keys of other members. One is fetched when a UDP socket first calls its address, and kept while the TLS connection
//! lasts.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_x509::Refusal;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use rpc_core::security::{Directory, Route, SharedKey};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::known::Known;
use super::own_key::{LINE_INTERVAL, LINE_SIZE_MAX, Line, Secret};
use super::refusal::PeerRefusal;
use super::trust::PeerTrust;

/// Connections that go without encryption, while peer TLS is turned on member by member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plain {
    /// None.
    Never,
    /// Those to members with `http://` URLs.
    Outgoing,
    /// Those too that others open, because this member has such a URL.
    Both,
}

/// Keys of this process and of the members that it calls. Clones share them.
#[derive(Clone)]
pub(super) struct Links(Arc<Shared>);

struct Shared {
    runtime: Runtime,
    listen: SocketAddr,
    plain: Plain,
    known: Arc<Known>,
    version: AtomicU64,
    state: Mutex<State>,
}

struct State {
    trust: PeerTrust,
    own: Secret,
    /// Key before a revocation, until the members have learned the new one.
    former: Option<Secret>,
    /// Each has a task.
    links: BTreeMap<SocketAddr, Link>,
}

struct Link {
    /// Last time at which a socket has asked for the key.
    wanted: Instant,
    key: Option<Secret>,
    distrust: Option<String>,
}

/// End of a TLS connection, or of an attempt.
enum Break {
    /// Nothing has arrived in time. The member may still have its key.
    Silence,
    /// The member has stopped, or has no certificates.
    Closed,
    /// One side does not accept the other, for this reason.
    Distrust(String),
}

impl Links {
    pub(super) fn new(
        runtime: Runtime,
        listen: SocketAddr,
        trust: PeerTrust,
        plain: Plain,
        known: Arc<Known>,
    ) -> Self {
        let state =
            Mutex::new(State { trust, own: Secret::draw(&runtime), former: None, links: BTreeMap::new() });
        Self(Arc::new(Shared { runtime, listen, plain, known, version: AtomicU64::new(0), state }))
    }

    pub(super) fn trust(&self) -> PeerTrust {
        self.lock().trust.clone()
    }

    pub(super) fn known(&self) -> &Known {
        &self.0.known
    }

    /// Returns this node's key, with the checks that were in force when it was drawn or later.
    pub(super) fn own_key(&self) -> (Secret, PeerTrust) {
        let state = self.lock();
        (state.own, state.trust.clone())
    }

    pub(super) fn set_trust(&self, trust: PeerTrust) {
        let mut state = self.lock();
        let has_revoked = state.trust.settings.restrictions.revoked != trust.settings.restrictions.revoked;
        state.trust = trust;
        if !has_revoked {
            return;
        }
        let former = std::mem::replace(&mut state.own, Secret::draw(&self.0.runtime));
        state.former = Some(former);
        self.announce();

        let links = self.clone();
        self.0.runtime.spawn("former peer key", async move {
            links.0.runtime.sleep(FORMER_KEY_TIME).await;
            links.lock().former.take_if(|key| *key == former);
            links.announce();
        });
    }

    pub(super) fn distrust(&self, address: SocketAddr) -> Option<String> {
        self.lock().links.get(&address)?.distrust.clone()
    }

    /// Lets the sockets look at their keys again.
    pub(super) fn announce(&self) {
        self.0.version.fetch_add(1, Ordering::Release);
    }

    fn is_own(&self, address: SocketAddr) -> bool {
        let listen = self.0.listen;
        address == listen
            || address.port() == listen.port() && listen.ip().is_unspecified() && address.ip().is_loopback()
    }

    /// Fetches the key of a member again and again, until no socket calls it any more.
    async fn keep(self, address: SocketAddr) {
        let runtime = &self.0.runtime;
        loop {
            let Err(end) = self.listen_to(address).await;
            let pause = if matches!(end, Break::Distrust(_)) { DISTRUST_PAUSE } else { RETRY_PAUSE };
            match end {
                Break::Silence => {}
                Break::Closed => self.learn(address, None, None),
                Break::Distrust(reason) => self.learn(address, None, Some(reason)),
            }
            runtime.sleep(pause).await;

            let links = &mut self.lock().links;
            if links.get(&address).is_none_or(|link| runtime.now() - link.wanted > UNWANTED_TIME) {
                links.remove(&address);
                return self.announce();
            }
        }
    }

    async fn listen_to(&self, address: SocketAddr) -> Result<std::convert::Infallible, Break> {
        let runtime = &self.0.runtime;
        let stream = runtime.timeout(CONNECT_TIME_MAX, self.connect(address)).await;
        let stream = stream.map_err(|_| Break::Silence)??;
        let stream = runtime.timeout(SILENCE_MAX, self.shake_hands(address, stream)).await;
        let mut stream = BufReader::new(stream.map_err(|_| Break::Silence)??);
        loop {
            let mut line = String::new();
            let mut limited = (&mut stream).take(LINE_SIZE_MAX);
            runtime
                .timeout(SILENCE_MAX, limited.read_line(&mut line))
                .await
                .map_err(|_| Break::Silence)??;
            // A certificate that expires does not end a connection, as in etcd. Only a revocation does.
            let chain = stream.get_ref().get_ref().1.peer_certificates().unwrap_or_default();
            if self.trust().settings.restrictions.revoked.has_any(chain) {
                return Err(Break::Distrust("its peer certificate is revoked".to_owned()));
            }
            match Line::decode(&line).ok_or(Break::Closed)? {
                Line::Key(key) => self.learn(address, Some(key), None),
                Line::Refused(reason) => {
                    return Err(Break::Distrust(format!(
                        "it refuses this node's peer certificate, which {reason}"
                    )));
                }
            }
        }
    }

    /// Connects from the address of the UDP socket. On a machine with several, the certificate is made for that one.
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let own = self.0.listen.ip();
        if own.is_unspecified() || own.is_ipv4() != address.is_ipv4() {
            return TcpStream::connect(address).await;
        }
        let socket = if own.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.bind(SocketAddr::new(own, 0))?;
        socket.connect(address).await
    }

    async fn shake_hands(
        &self,
        address: SocketAddr,
        stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>, Break> {
        let trust = self.trust();
        let wall_ms = self.0.runtime.wall_ms();
        let refuse = |refusal: PeerRefusal, chain: &[CertificateDer<'_>]| {
            refusal.log(address, chain, wall_ms);
            Break::Distrust(format!("its peer certificate {refusal}"))
        };

        let connected = trust.connector.connect(address.ip().into(), stream).await;
        let stream = connected.map_err(|error| match Refusal::behind(&error) {
            Some(refusal) => refuse(refusal.into(), &[]),
            None => error.into(),
        })?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let judged = trust.judge_server(chain, self.0.known.hosts_of(address), wall_ms);
        judged.map_err(|refusal| refuse(refusal, chain))?;
        Ok(stream)
    }

    fn learn(&self, address: SocketAddr, key: Option<Secret>, distrust: Option<String>) {
        let mut state = self.lock();
        let Some(link) = state.links.get_mut(&address) else { return };
        if link.key.is_some() {
            // A socket with an open connection does not ask.
            link.wanted = self.0.runtime.now();
        }
        link.distrust = distrust;
        if std::mem::replace(&mut link.key, key) != key {
            self.announce();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

impl Directory for Links {
    fn route(&self, remote: SocketAddr) -> Route {
        if self.is_own(remote) {
            return Route::Shared;
        }
        let wanted = self.0.runtime.now();
        let mut state = self.lock();
        if !state.links.contains_key(&remote) {
            self.0.runtime.spawn("peer link", self.clone().keep(remote));
        }
        let link = state.links.entry(remote).or_insert(Link { wanted, key: None, distrust: None });
        link.wanted = wanted;
        match (link.key, self.0.plain) {
            (Some(secret), _) => Route::Key(secret.key()),
            // Plain traffic would get around the refusal.
            (None, _) if link.distrust.is_some() && !self.0.known.is_plain(remote) => Route::Shared,
            (None, Plain::Both) => Route::Plain,
            (None, Plain::Outgoing) if self.0.known.is_plain(remote) => Route::Plain,
            (None, Plain::Outgoing | Plain::Never) => Route::Shared,
        }
    }

    fn handed_out(&self) -> Vec<SharedKey> {
        let state = self.lock();
        [Some(state.own), state.former].into_iter().flatten().map(Secret::key).collect()
    }

    fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }

    fn accepts_plain(&self) -> bool {
        self.0.plain == Plain::Both
    }
}

impl From<io::Error> for Break {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidMessage(_)) => Self::Distrust("it has no peer certificate".to_owned()),
            Some(error) => {
                Self::Distrust(format!("the TLS handshake fails, as it does while etcd runs there: {error}"))
            }
            None if error.kind() == ErrorKind::TimedOut => Self::Silence,
            None => Self::Closed,
        }
    }
}

/// Time limit of one attempt to connect. The kernel would wait ever longer for a machine that comes back.
pub(super) const CONNECT_TIME_MAX: Duration = Duration::from_secs(1);
/// Time without a line after which a connection is opened again.
const SILENCE_MAX: Duration = LINE_INTERVAL.saturating_mul(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const DISTRUST_PAUSE: Duration = Duration::from_secs(1);
/// Time without a call after which a member that does not answer is given up.
const UNWANTED_TIME: Duration = Duration::from_secs(60);
/// Time in which every member reads another line.
const FORMER_KEY_TIME: Duration = LINE_INTERVAL.saturating_mul(3);
