//! `admin sessions`

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use indicatif::{HumanBytes, HumanCount, HumanDuration};
use kv_client::Refusal;
use kv_client::api::{
    Connection, Connections as Listed, ConnectionsRequest, Denial, EndSessions, KvClusterClient, KvError,
    ListedSession, SESSIONS_LISTED_MAX, SessionTable, SessionsEnded, SessionsRequest,
};
use rpc_core::rpc::{CallError, Code};
use rpc_core::runtime::Instant;
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::nodes;
use crate::cli::io::input::{self, Trimmed};
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Show and end connections and sessions
#[derive(Debug, Args)]
pub(crate) struct Admin {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Sessions(Sessions),
}

/// List the connections of the first endpoint with clients and other nodes, the one of this command included,
/// and the sessions of the cluster, the longest unused first. --end and --end-unused go to a node that reaches a quorum
#[derive(Debug, Args)]
struct Sessions {
    /// First close the connections with this address. Their open requests fail; the peer may connect again
    #[arg(long, value_name = "IP:PORT", value_parser = peer_address)]
    close: Option<SocketAddr>,
    /// First end this session. Its writes can then no longer be resolved; a client that still uses it opens
    /// another one
    #[arg(long, value_name = "ID", conflicts_with = "end_unused", value_parser = input::number(0..=u64::MAX))]
    end: Option<u64>,
    /// First end all sessions that were not used for this long, as in 1h
    #[arg(long, value_name = "TIME", value_parser = Trimmed(unused))]
    end_unused: Option<Duration>,
    /// Maximum number of sessions to list, up to 1000
    #[arg(long, value_name = "N", default_value_t = 10,
        value_parser = input::number(0..=SESSIONS_LISTED_MAX))]
    limit: u32,
}

#[derive(Debug, Serialize)]
struct ListedObject {
    node: u64,
    closed: u64,
    /// With the field names of the wire, which are as fixed as those of the JSON.
    connections: Vec<Connection>,
    ended: u64,
    sessions: TableObject,
}

#[derive(Debug, Serialize)]
struct TableObject {
    count: u64,
    max: u64,
    lifetime_ms: u64,
    longest_unused: Vec<ListedSession>,
}

/// Answers of one node.
struct Answers {
    listed: Listed,
    ended: SessionsEnded,
    table: SessionTable,
}

impl Admin {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let Verb::Sessions(sessions) = self.verb;
        match sessions.ask(context).await {
            Ok(answers) => sessions.tell(context, answers),
            Err(exit) => exit,
        }
    }
}

impl Sessions {
    /// Returns the sessions to end, if any.
    fn ends(&self) -> Option<EndSessions> {
        match (self.end, self.end_unused) {
            (Some(session), _) => Some(EndSessions::One { session }),
            (None, Some(time)) => Some(EndSessions::Unused { for_ms: time.as_millis() as u64 }),
            (None, None) => None,
        }
    }

    async fn ask(&self, context: &Context) -> Result<Answers, Exit> {
        let unreachable = |why| context.fail(Exit::NotApplied, "unreachable", why);
        let default = if self.end_unused.is_some() { TIMEOUT_ENDING } else { TIMEOUT_DEFAULT };
        let timeout = context.client_with_default(default).timeout();
        let deadline = context.runtime.now() + timeout;
        let first = nodes::first_address(context, deadline).await;
        let (endpoint, address) = first.map_err(|error| unreachable(format!("{error:#}")))?;
        let failed = |error: CallError<KvError>| match error {
            CallError::Method(error) => context.refused(&endpoint, &Refusal::Node(error)),
            CallError::Rpc(error) if error.code == Code::MethodNotFound => {
                context.refused(&endpoint, &KvError::Denied { reason: Denial::NO_METHOD.to_owned() }.into())
            }
            CallError::Rpc(_) => unreachable(format!("{endpoint} did not answer within {timeout:?}")),
        };
        // Connections belong to the first endpoint, but any node with a quorum can end sessions.
        let with_quorum = if self.ends().is_some() { context.client.find_quorum().await } else { None };
        let node = context.client.service::<KvClusterClient>(with_quorum.unwrap_or(address));
        let ended = match self.ends() {
            Some(which) => end(context, &node, which, deadline).await.map_err(failed)?,
            None => SessionsEnded { ended: 0, left: 0 },
        };
        let request = ConnectionsRequest { close: self.close };
        // Unless connections are to be closed, a silent first endpoint must not fail a command whose work is done.
        let listing = with_quorum.filter(|_| self.close.is_none()).unwrap_or(address);
        let listed = context.client.node(listing).connections(request).deadline(deadline).await;
        let listed = listed.map_err(failed)?;
        let table =
            node.sessions(SessionsRequest { count: self.limit }).deadline(deadline).await.map_err(failed)?;
        Ok(Answers { listed, ended, table })
    }

    fn tell(&self, context: &Context, answers: Answers) -> Exit {
        let Answers { listed: Listed { node, closed, connections }, ended, table } = answers;
        let printed = match context.format {
            Format::Json => print_json(&ListedObject {
                node,
                closed,
                connections,
                ended: ended.ended,
                sessions: table_object(table),
            }),
            Format::Simple if context.quiet => Ok(()),
            Format::Simple => {
                let mut lines = vec![row([
                    "opener", "idle", "rtt ms", "serving", "calling", "received", "sent", "address",
                ])];
                lines.extend(connections.iter().map(line));
                if self.ends().is_some() {
                    let noun = if ended.ended == 1 { "session" } else { "sessions" };
                    lines.push(format!("\nended {} {noun}", HumanCount(ended.ended)));
                }
                lines.extend(table_lines(&table));
                print_line(&lines.join("\n"))
            }
        };
        match (printed, self.close, self.end) {
            (Err(exit), ..) => exit,
            (Ok(()), Some(close), _) if closed == 0 => {
                Exit::NotFound.because(format_args!("node {node} has no connection with {close}"))
            }
            (Ok(()), _, Some(session)) if ended == (SessionsEnded { ended: 0, left: 0 }) => {
                Exit::NotFound.because(format_args!("there is no session {session}"))
            }
            _ if ended.left > 0 => Exit::NotApplied.because(format_args!(
                "not all sessions are ended: {} were left when the time was over; run the command again",
                HumanCount(ended.left)
            )),
            _ => Exit::Done,
        }
    }
}

fn peer_address(text: &str) -> anyhow::Result<SocketAddr> {
    text.parse().map_err(|_| anyhow!("must be IP:PORT, as the list of connections shows it"))
}

/// Parses the time of `--end-unused`. It is at least one second, because a session used within the last
/// second is in use.
fn unused(text: &str) -> anyhow::Result<Duration> {
    let time = input::duration(text)?;
    if time < Duration::from_secs(1) { Err(anyhow!("must be at least 1s")) } else { Ok(time) }
}

/// Ends sessions. One call ends as many as its time allows, so the call is repeated as needed.
async fn end(
    context: &Context,
    node: &KvClusterClient,
    which: EndSessions,
    deadline: Instant,
) -> Result<SessionsEnded, CallError<KvError>> {
    let mut all = 0;
    loop {
        let until = deadline.min(context.runtime.now() + TIMEOUT_DEFAULT);
        let SessionsEnded { ended, left } = node.end_sessions(which).deadline(until).await?;
        all += ended;
        if left == 0 || context.runtime.now() + TIMEOUT_DEFAULT >= deadline {
            return Ok(SessionsEnded { ended: all, left });
        }
    }
}

fn line(connection: &Connection) -> String {
    let rtt_ms = Duration::from_micros(connection.rtt_us).as_secs_f64() * 1e3;
    row([
        if connection.inbound { "peer" } else { "node" },
        &short(connection.idle_ms),
        &format!("{rtt_ms:.2}"),
        &connection.serving.to_string(),
        &connection.calling.to_string(),
        &HumanBytes(connection.bytes_received).to_string(),
        &HumanBytes(connection.bytes_sent).to_string(),
        &connection.address.to_string(),
    ])
}

/// Returns one line of at most 80 columns. The address is the last column, because an IPv6 address may be
/// long.
fn row(cells: [&str; 8]) -> String {
    let [opener, idle, rtt, serving, calling, received, sent, address] = cells;
    format!("{opener:<6} {idle:>4} {rtt:>7} {serving:>7} {calling:>7} {received:>10} {sent:>10}  {address}")
}

fn table_lines(table: &SessionTable) -> Vec<String> {
    let SessionTable { sessions, sessions_max, lifetime_ms, longest_unused } = table;
    let lifetime = HumanDuration(Duration::from_millis(*lifetime_ms));
    let (sessions, sessions_max) = (HumanCount(*sessions), HumanCount(*sessions_max));
    let mut lines = vec![format!(
        "\n{sessions} of {sessions_max} sessions; a new one lives {lifetime} after its last use"
    )];
    if !longest_unused.is_empty() {
        lines.push(session_row("unused", "lives", "outcomes", "session"));
    }
    lines.extend(longest_unused.iter().map(|it| {
        let ListedSession { session, unused_ms, lifetime_ms, outcomes } = it;
        session_row(&short(*unused_ms), &short(*lifetime_ms), &outcomes.to_string(), &session.to_string())
    }));
    lines
}

fn session_row(unused: &str, lives: &str, outcomes: &str, session: &str) -> String {
    format!("{unused:>6} {lives:>6} {outcomes:>8}  {session}")
}

fn short(time_ms: u64) -> String {
    format!("{:#}", HumanDuration(Duration::from_millis(time_ms)))
}

fn table_object(table: SessionTable) -> TableObject {
    let SessionTable { sessions: count, sessions_max: max, lifetime_ms, longest_unused } = table;
    TableObject { count, max, lifetime_ms, longest_unused }
}

/// Default timeout, and the time of one call that ends sessions.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
/// Default timeout of `--end-unused`.
const TIMEOUT_ENDING: Duration = Duration::from_secs(60);
