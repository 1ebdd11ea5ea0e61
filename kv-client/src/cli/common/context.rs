//! State shared by all commands: the client, the output format, and the writes without a known outcome.

use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use kv_client::api::{Denial, KvError, Performed, Transaction, WriteOp};
use kv_client::json::{ErrorObject, trace_id_text};
use kv_client::shell::no_store;
use kv_client::{
    CALLS_MAX, Client, CommitOutcome, Endpoint, KeySource, Outcome, Reason, Refusal, SystemNames,
    TIMEOUT_DEFAULT, Token, Write, settings_file, shell,
};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::driver::system;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::endpoint;
use rpc_core::peer::Peer;
use rpc_core::rpc::Remote;
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeyRing, Security};

use super::overwrites::Overwrites;
use super::path_errors::PathErrors;
use super::settings::FileRole;
use crate::cli::io::output::{note, print_json};
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::{ENDPOINTS_DEFAULT, Exit, Format, Global};

/// State shared by all commands.
pub(crate) struct Context {
    pub(crate) runtime: Runtime,
    pub(crate) client: Client,
    pub(crate) format: Format,
    pub(crate) quiet: bool,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    /// Keys that were last found in the key file.
    pub(crate) key_ring: Option<KeyRing>,
    file_role: FileRole,
    peer: Peer,
    /// Value of `--timeout`.
    timeout: Option<Duration>,
    /// Writes that may have been sent and have no outcome yet.
    in_doubt: Mutex<Vec<Token>>,
    /// Set if a token file names the write: its session must outlive the command. Contains the token that the
    /// file named before, if its session is no longer needed.
    kept: OnceLock<Option<Token>>,
    /// Message for the case that a signal ends the command.
    unfinished: Mutex<Option<String>>,
    overwrites: Overwrites,
    /// First endpoint at which a program answers that serves no store.
    stranger: OnceLock<String>,
}

/// Client of one command, and the trace of its requests if they have one.
pub(crate) struct Followed {
    pub(crate) client: Client,
    pub(crate) trace: Option<u128>,
}

impl Context {
    pub(crate) fn new(global: Global, keys: Option<KeySource>) -> io::Result<Self> {
        if let FileRole::Used(file) = &global.file_role {
            tracing::info!(file = %file.display(), "settings read");
        }
        let key_ring = keys.as_ref().map(|keys| keys.ring().clone());
        let security = key_ring.as_ref().map_or_else(Security::insecure, KeyRing::security);
        let runtime = system::runtime(tokio::runtime::Handle::current());
        let endpoints = global.endpoints.into_iter().flat_map(|list| list.0).collect();
        let (client, peer) = connect(&runtime, security, endpoints, global.timeout)?;
        if let Some(keys) = keys {
            keys.follow(&runtime, peer.clone());
        }
        Ok(Self {
            runtime,
            client,
            format: global.output,
            quiet: global.quiet,
            token_file: global.token_file,
            key_file: global.key_file,
            key_ring,
            file_role: global.file_role,
            peer,
            timeout: global.timeout,
            in_doubt: Mutex::default(),
            kept: OnceLock::new(),
            unfinished: Mutex::default(),
            overwrites: Overwrites::default(),
            stranger: OnceLock::new(),
        })
    }

    /// Returns another client of the same cluster, with its own socket and sessions.
    pub(crate) fn connect(&self) -> io::Result<(Client, Peer)> {
        self.connect_with(self.peer.security())
    }

    /// As [`Context::connect`], with another key.
    pub(crate) fn connect_with(&self, security: Security) -> io::Result<(Client, Peer)> {
        let endpoints = self.client.endpoints().to_vec();
        connect(&self.runtime, security, endpoints, self.timeout)
    }

    /// Returns the client, with `default` as its timeout unless `--timeout` is given.
    pub(crate) fn client_with_default(&self, default: Duration) -> Client {
        self.client.with_timeout(self.timeout.unwrap_or(default))
    }

    /// Returns whether `--timeout` is given.
    pub(crate) fn has_timeout(&self) -> bool {
        self.timeout.is_some()
    }

    /// Returns the node at `address`, for services other than that of the client.
    pub(crate) fn remote(&self, address: SocketAddr) -> Remote {
        self.peer.remote(address)
    }

    /// Returns the client, with a new trace if `flag` requests one. The id is printed before anything is
    /// sent.
    pub(crate) fn followed(&self, flag: TraceFlag) -> Followed {
        if !flag.trace {
            return Followed { client: self.client.clone(), trace: None };
        }
        let trace = self.runtime.random_u128();
        if self.format == Format::Simple {
            note(format_args!("trace {}", trace_id_text(trace)));
        }
        Followed { client: self.client.with_trace(trace), trace: Some(trace) }
    }

    /// Sends a write. If a signal ends the command before the outcome is known, its token is printed.
    pub(crate) async fn send(&self, write: Write, op: WriteOp) -> Outcome {
        let outcome = self.doubting(write.name(), write.send(op.clone())).await;
        self.overwrites.add_write(&op, &outcome);
        outcome
    }

    /// As [`Context::send`], for a transaction.
    pub(crate) async fn commit(&self, write: Write, transaction: Transaction) -> CommitOutcome {
        let outcome = self.doubting(write.name(), write.commit(transaction.clone())).await;
        if let CommitOutcome::Committed(performed) = &outcome {
            self.record_overwrites(&transaction, performed);
        }
        outcome
    }

    /// Records the puts of a transaction, so that the command can warn at its end if they have removed TTLs.
    pub(crate) fn record_overwrites(&self, transaction: &Transaction, performed: &Performed) {
        self.overwrites.add_branch(transaction, &performed.branch, performed.revision);
    }

    /// Prevents the warning about TTLs for the writes so far.
    pub(crate) fn forget_overwrites(&self) {
        self.overwrites.take();
    }

    /// As [`Context::commit`], for a transaction whose new lease belongs to its key.
    pub(crate) async fn commit_bound(&self, write: Write, transaction: Transaction) -> CommitOutcome {
        self.doubting(write.name(), write.commit(transaction).with_bound_lease()).await
    }

    /// Awaits a write. If a signal ends the command meanwhile, it prints the token.
    pub(crate) async fn doubting<O>(&self, token: Token, sent: impl Future<Output = O>) -> O {
        self.in_doubt().push(token);
        let outcome = sent.await;
        self.in_doubt().retain(|other| *other != token);
        outcome
    }

    fn in_doubt(&self) -> MutexGuard<'_, Vec<Token>> {
        self.in_doubt.lock()
    }

    /// Sets the message for the case that a signal ends the command. It describes the unfinished operation,
    /// and what is done of it or how to continue it.
    pub(crate) fn set_unfinished(&self, sentence: String) {
        *self.unfinished.lock() = Some(sentence);
    }

    /// Reports that a signal ended the command.
    pub(crate) fn tell_interrupted(&self, exit: Exit) -> Exit {
        let lines: Vec<_> = self.in_doubt().iter().map(|token| self.resolve_line(token)).collect();
        let unfinished = self.unfinished.lock().take();
        let unfinished = unfinished.filter(|_| self.is_answered());
        let unfinished = unfinished.map(|sentence| format!("; {sentence}")).unwrap_or_default();
        match lines.len() {
            0 => exit.because(format_args!("interrupted{unfinished}")),
            _ => exit.because(format_args!(
                "interrupted{unfinished}; the write may have been sent. To settle its outcome:\n  {}",
                lines.join("\n  ")
            )),
        }
    }

    /// Reports a failed command in the wanted format, and returns its exit.
    pub(crate) fn fail(&self, exit: Exit, code: &'static str, message: String) -> Exit {
        match self.format {
            Format::Json => print_json(&ErrorObject::new(code, message)).err().unwrap_or(exit),
            Format::Simple => exit.because(message),
        }
    }

    /// Reports a refused request, and returns its exit. `what` could not be done.
    pub(crate) fn refused(&self, what: impl fmt::Display, refusal: &Refusal) -> Exit {
        let message = format!("{what}: {}", self.explain(refusal));
        self.fail(Exit::of_refusal(refusal), refusal.code(), message)
    }

    /// Returns the reason why a request was refused. Adds advice if no node has ever answered, or no quorum.
    pub(crate) fn explain(&self, refusal: &Refusal) -> String {
        self.explain_in(self.format, refusal)
    }

    /// As [`Context::explain`], for output in this format.
    pub(crate) fn explain_in(&self, format: Format, refusal: &Refusal) -> String {
        // The protocol calls many mistakes "denied", which sends people looking for a missing right. JSON keeps the word.
        if format == Format::Simple
            && let Refusal::Node(error @ KvError::Denied { reason }) = refusal
            && !Denial::of(error).is_some_and(Denial::is_about_rights)
        {
            return reason.clone();
        }
        if *refusal == Refusal::Node(KvError::NoQuorum) && self.client.endpoints().len() == 1 {
            return format!(
                "{refusal} this node, but others may serve (`{}` shows the nodes)",
                self.line("status")
            );
        }
        if matches!(refusal, Refusal::Node(KvError::NoQuorum | KvError::Deadline)) {
            return format!("{refusal} (`{}` shows the nodes)", self.line("status"));
        }
        if !matches!(refusal, Refusal::Unreachable { .. }) || self.is_answered() {
            return refusal.to_string();
        }
        let tried = self.client.tried_endpoints();
        if tried.len() < self.client.endpoints().len() {
            let tried: Vec<_> = tried.iter().map(Endpoint::as_str).collect();
            return format!(
                "no node answered (tried {}){}. The other endpoints have no address, or need a longer --timeout",
                tried.join(","),
                self.path_errors().suffix()
            );
        }
        self.silence()
    }

    /// As [`Context::explain`], for a write.
    pub(crate) fn explain_reason(&self, reason: &Reason) -> String {
        match reason {
            Reason::Refused(refusal) => self.explain(refusal),
            reason => reason.to_string(),
        }
    }

    /// Returns the message for the case that no node has ever answered.
    pub(crate) fn silence(&self) -> String {
        if let Some(endpoint) = self.stranger.get() {
            return no_store(endpoint);
        }
        let endpoints = self.endpoints();
        let errors = self.path_errors();
        let has_names = self.client.endpoints().iter().any(|endpoint| endpoint.literal().is_none());
        let question = if endpoints == ENDPOINTS_DEFAULT && self.key_file.is_none() {
            "`kv-server dev` starts a cluster here; --endpoints names another one."
        } else if has_names {
            "Are the names right, and the servers running?"
        } else {
            "Are the servers running?"
        };
        // A node ignores a client without its key, so that is a possible cause wherever no other one is known.
        let advice = match &self.key_file {
            _ if errors.is_network_at_fault() => String::new(),
            _ if errors.explain_all() => format!(". {}", question.trim_end_matches('.')),
            Some(_) => ". Are the servers running, with the same key?".to_owned(),
            None => format!(". {question} If the servers use a key, pass --key-file"),
        };
        format!(
            "no node answered (tried {endpoints}){}{advice}{}",
            errors.suffix(),
            self.file_role.explanation()
        )
    }

    /// Records that the program at an endpoint lacks the methods of a node.
    pub(crate) fn note_stranger(&self, endpoint: &str) {
        self.stranger.get_or_init(|| endpoint.to_owned());
    }

    /// Returns what the network has said about the nodes that do not answer.
    pub(crate) fn path_errors(&self) -> PathErrors {
        PathErrors::of(&self.peer)
    }

    /// Returns whether any node has answered.
    pub(crate) fn is_answered(&self) -> bool {
        self.peer.peers().iter().any(|peer| peer.established)
    }

    /// Returns the endpoints in the format of `--endpoints`.
    pub(crate) fn endpoints(&self) -> String {
        let endpoints: Vec<_> = self.client.endpoints().iter().map(Endpoint::as_str).collect();
        endpoints.join(",")
    }

    /// Returns the command line that settles a write.
    pub(crate) fn resolve_line(&self, token: &Token) -> String {
        self.line(&format!("resolve {token}"))
    }

    /// Returns a complete command line for the same cluster.
    pub(crate) fn line(&self, command: &str) -> String {
        let endpoints = Some(self.endpoints()).filter(|endpoints| endpoints != ENDPOINTS_DEFAULT);
        let is_partial = endpoints.is_none() || self.key_file.is_none();
        let line = shell::command_line("kv-client", &endpoints.unwrap_or_default(), self.key_file.as_deref());
        // A settings file would fill in what the line leaves out, and may belong to another cluster.
        if is_partial && settings_file::find().is_some() {
            return format!("{line} --config {} {command}", settings_file::NONE);
        }
        format!("{line} {command}")
    }

    /// Fails with a token file, for a change that saves no token. `resolve` would report an earlier write in its place.
    pub(crate) fn require_no_token_file(&self) -> Result<(), Exit> {
        if self.token_file.is_some() {
            return Err(Exit::Usage.because("nothing was sent: this command cannot use a token file"));
        }
        Ok(())
    }

    /// Keeps the session of a write whose token is in a file. `previous` is the token that the file named
    /// before, if its session is no longer needed.
    pub(crate) fn keep_session(&self, previous: Option<Token>) {
        // One command sends one write with a token file.
        let _ = self.kept.set(previous);
    }

    /// Warns of removed TTLs. Closes the connections, and sessions that are no longer needed.
    pub(crate) async fn leave(&self) {
        if self.quiet {
            self.forget_overwrites();
        }
        tokio::join!(self.overwrites.tell(&self.client), self.close_sessions());
        let _ = self.runtime.timeout(GOODBYE, self.peer.close()).await;
    }

    /// Sessions that the servers do not close expire.
    async fn close_sessions(&self) {
        match self.kept.get() {
            None => self.client.close(CLOSE_PATIENCE).await,
            Some(Some(previous)) => self.client.close_session(*previous, CLOSE_PATIENCE).await,
            Some(None) => {}
        }
    }
}

/// Returns a client with a socket of its own. Nothing is sent yet.
fn connect(
    runtime: &Runtime,
    security: Security,
    endpoints: Vec<Endpoint>,
    timeout: Option<Duration>,
) -> io::Result<(Client, Peer)> {
    let transport = endpoint::Config {
        setup_timeout: SETUP_TIMEOUT,
        calls_max: CALLS_MAX,
        ..endpoint::Config::default()
    };
    let peer = Peer::builder(runtime.clone())
        .security(security)
        .config(transport)
        .free_ports(UdpSocket::any)
        .start(UdpSocket::any()?)
        .map_err(io::Error::other)?;
    let client = Client::builder(runtime.clone(), peer.clone())
        .endpoints(endpoints)
        .resolver(Arc::new(SystemNames))
        .timeout(timeout.unwrap_or(TIMEOUT_DEFAULT))
        .strict_timeout(timeout.is_some())
        .build();
    Ok((client, peer))
}

/// Time for a node to answer the first packet. It is less than the timeout of a command, so that the command
/// can report it.
const SETUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a node to take over the closing of the session. That takes one round trip, but a busy node drops a request whose
/// time is over, and the session would stay for a day.
const CLOSE_PATIENCE: Duration = Duration::from_secs(1);
/// Time limit for closing the connections.
const GOODBYE: Duration = Duration::from_millis(5);
