//! Listener that hands this node's key to members with a trusted certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_x509::Refusal;
use rpc_core::driver::canonical;
use rpc_core::runtime::Runtime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::server::TlsStream;

use super::links::Links;
use super::own_key::{LINE_INTERVAL, Line, PROTOCOL};
use super::refusal::PeerRefusal;

/// Accepts connections for ever. Without `links`, the node has no key to give.
pub(super) async fn serve(runtime: Runtime, socket: TcpSocket, links: Option<Links>) {
    let listener = match socket.listen(BACKLOG) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "the peer port cannot be opened for TCP"),
    };
    let strangers = Arc::new(Semaphore::new(STRANGERS_MAX));
    let members = Arc::new(Semaphore::new(MEMBERS_MAX));
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            runtime.sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Ok(place) = Arc::clone(&strangers).try_acquire_owned() else { continue };
        let visit = Visit { runtime: runtime.clone(), from: canonical(from), members: Arc::clone(&members) };
        let links = links.clone();
        runtime.spawn("peer visit", async move {
            let served = match links {
                Some(links) => visit.hand_out(&links, stream, place).await,
                None => visit.explain(stream).await,
            };
            if let Err(error) = served {
                tracing::debug!(from = %visit.from, %error, "a TCP connection to the peer port has ended");
            }
        });
    }
}

struct Visit {
    runtime: Runtime,
    from: SocketAddr,
    members: Arc<Semaphore>,
}

impl Visit {
    /// Answers whatever arrives, so that a person or another member sees that TCP is open.
    async fn explain(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut request = vec![0; 4_096];
        let _read = self
            .runtime
            .timeout(ADMISSION_TIME_MAX, stream.read(&mut request))
            .await
            .map_err(timed_out)??;
        stream
            .write_all(b"HTTP/1.0 404 Not Found\r\n\r\nThis is the peer port. Members use it with UDP.\n")
            .await
    }

    async fn hand_out(
        &self,
        links: &Links,
        stream: TcpStream,
        stranger: OwnedSemaphorePermit,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let admitted = self.runtime.timeout(ADMISSION_TIME_MAX, self.admit(links, stream)).await;
        let mut stream = admitted.map_err(timed_out)??;
        let _place = self.members.try_acquire().map_err(io::Error::other)?;
        drop(stranger);
        loop {
            let (key, trust) = links.own_key();
            if trust
                .settings
                .restrictions
                .revoked
                .has_any(stream.get_ref().1.peer_certificates().unwrap_or_default())
            {
                return Err(self.refuse(&mut stream, Refusal::Revoked.into()).await);
            }
            self.send(&mut stream, &Line::Key(key)).await?;
            // The member sends nothing, so a read ends only with the connection.
            if self.runtime.timeout(LINE_INTERVAL, stream.read_u8()).await.is_ok() {
                return Ok(());
            }
        }
    }

    async fn admit(&self, links: &Links, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let trust = links.trust();
        let mut stream = trust.acceptor.accept(stream).await.inspect_err(|error| {
            if let Some(refusal) = Refusal::behind(error) {
                PeerRefusal::Invalid(refusal).log(self.from, &[], self.runtime.wall_ms());
            }
        })?;
        let session = stream.get_ref().1;
        if session.alpn_protocol() != Some(PROTOCOL) {
            return Err(io::Error::other("it speaks another protocol"));
        }
        let chain = session.peer_certificates().unwrap_or_default();
        let ip = self.from.ip();
        let judging = trust.judge_client(chain, ip, links.known(), &self.runtime);
        match self.runtime.timeout(LOOKUP_TIME_MAX, judging).await.unwrap_or(Err(PeerRefusal::SlowLookup(ip)))
        {
            Ok(()) => Ok(stream),
            Err(reason) => Err(self.refuse(&mut stream, reason).await),
        }
    }

    /// Logs a refusal, tells the member, and returns the end of the connection.
    async fn refuse(&self, stream: &mut TlsStream<TcpStream>, reason: PeerRefusal) -> io::Error {
        reason.log(
            self.from,
            stream.get_ref().1.peer_certificates().unwrap_or_default(),
            self.runtime.wall_ms(),
        );
        let sent = self.send(stream, &Line::Refused(reason.to_string())).await;
        sent.err().unwrap_or_else(|| io::ErrorKind::PermissionDenied.into())
    }

    async fn send(&self, stream: &mut TlsStream<TcpStream>, line: &Line) -> io::Result<()> {
        let sent = async {
            stream.write_all(line.encode().as_bytes()).await?;
            stream.flush().await
        };
        self.runtime.timeout(ADMISSION_TIME_MAX, sent).await.map_err(timed_out)?
    }
}

fn timed_out<E>(_: E) -> io::Error {
    io::ErrorKind::TimedOut.into()
}

const BACKLOG: u32 = 128;
/// Maximum numbers of connections before and after their admission.
const STRANGERS_MAX: usize = 128;
const MEMBERS_MAX: usize = 64;
/// Number of descriptors that the peer port may take.
pub const DESCRIPTORS_MAX: usize = 1 + STRANGERS_MAX + MEMBERS_MAX;
/// Time limit of a handshake with the lookups for its certificate.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(3);
/// The part of it for those lookups, so that a refusal still reaches the member.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
/// Pause after a connection could not be accepted, for example because the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
