//! `kv-server dev`: a cluster on this machine in one command. Each node is a separate process.
//!
//! The nodes are child processes, so that each can be killed or stopped by hand. The standard input of a node
//! is a pipe from this process; the node stops when the pipe closes. So no node outlives this process,
//! however it ends. A node that dies is restarted. For a node that was asked to stop, or that would be
//! refused again, the command that restarts it is printed instead.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::process::parent_id;
use std::path::{self, Path, PathBuf};
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::anyhow;
use kv_client::settings_file;
use kv_client::shell::{self, quote};
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use tokio::sync::mpsc;

use self::audience::Audience;
use self::folder::Folder;
use self::http_ports::HttpPorts;
use self::node::{Node, NodePlan};
use super::keygen;
use crate::config::settings::ConfigError;
use crate::config::values::{self, MEMBERS_MAX};
use crate::config::{RunConfig, http};
use crate::process::exit::Exit;
use crate::process::output::say;
use crate::process::runtime;
use crate::process::signals::{Signal, Signals};

mod audience;
mod fixture;
mod folder;
mod http_ports;
mod leader;
mod node;
mod readiness;

/// Flags of `kv-server dev`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DevArgs {
    /// UDP port of the first node; the others take the next ones
    #[arg(long, default_value_t = PORT_DEFAULT, value_name = "PORT", value_parser = port)]
    port: u16,
    /// TCP port of the first node for HTTP; the others take the next ones [default: 7380, or free ones]
    #[arg(long, value_name = "PORT", value_parser = port)]
    http_port: Option<u16>,
    /// Number of nodes
    #[arg(long, default_value_t = NODES_DEFAULT, value_name = "N", value_parser = node_count)]
    nodes: usize,
    /// Directory that keeps the data for the next start [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Encrypt all traffic with a new key, which is kept beside the data
    #[arg(long, conflicts_with = "key_file")]
    key: bool,
    /// Encrypt all traffic with the key in FILE (see keygen)
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Let clients disturb the links of the nodes, for tests
    #[arg(long)]
    enable_faults: bool,
    /// For your own tests: use free ports, print them as one line of JSON once the cluster serves, and end with the
    /// parent process
    #[arg(long, conflicts_with_all = ["port", "http_port", "data", "key"])]
    fixture: bool,
}

/// Default of `--port`. By default, `kv-client` uses this port and the next two.
const PORT_DEFAULT: u16 = 7301;
const NODES_DEFAULT: usize = 3;
/// Time after which nodes that have not stopped are killed. It is longer than their own limit.
const STOP: Duration = Duration::from_secs(8);
/// Time without a successful write after which the user is referred to the logs.
const PATIENCE: Duration = Duration::from_secs(10);

/// Runs the cluster until a signal stops it. A fixture also ends with its parent.
pub(crate) fn dev(args: DevArgs) -> Result<(), Exit> {
    runtime::run(async |runtime| run_cluster(runtime, args).await)
}

async fn run_cluster(runtime: Runtime, args: DevArgs) -> Result<(), Exit> {
    let parent = parent_id();
    let audience = if args.fixture { Audience::Program } else { Audience::Person };
    let mut signals =
        Signals::of_terminal().map_err(|error| Exit::Fatal(format!("no signal handlers: {error}")))?;
    let started = runtime.now();
    let program =
        std::env::current_exe().map_err(|error| Exit::Fatal(format!("own path unknown: {error}")))?;
    let (addresses, http_ports) = args.ports(&runtime, &program)?;
    let http_addresses = if args.has_http() { &http_ports.addresses[..] } else { &[] };
    let folder = Folder::new(args.data.as_deref())?;
    folder.check_space(args.nodes)?;
    let key_file = args.key_file(&runtime, &folder)?;
    let security = match &key_file {
        Some(file) => {
            let named = |problem: anyhow::Error| format!("= `{}` {problem:#}", file.display());
            let key = values::key(file).map_err(|problem| ConfigError::new("key_file", &named(problem)));
            Security::shared_key(key?)
        }
        None => Security::insecure(),
    };
    let (port, count) = folder.made_with(args.port, args.nodes)?;
    if (port, count) != (args.port, args.nodes) {
        say(&format!(
            "{} was made with {count} nodes from port {port}. If the cluster does not serve now, stop it and \
             type:\n  {}",
            folder.path().display(),
            args.line(&program, port, count)
        ));
    }
    let mut options = Vec::new();
    if let Some(file) = &key_file {
        options.extend(["--key-file".to_owned(), file.display().to_string()]);
    }
    if args.enable_faults {
        options.push("--enable-faults".to_owned());
    }
    let (deaths, mut died) = mpsc::channel(args.nodes);
    let mut nodes = Vec::with_capacity(args.nodes);
    for (index, address) in addresses.iter().enumerate() {
        let id = index as u64 + 1;
        let mut options = options.clone();
        if let Some(http) = http_addresses.get(index) {
            options.extend(["--http".to_owned(), http.to_string()]);
        }
        let plan = NodePlan::new(&program, &folder, (id, *address), &addresses, &options);
        let mut node = Node::new(plan, audience);
        node.start(&runtime, &deaths)?;
        nodes.push(node);
    }
    let urls: Vec<String> = http_addresses.iter().map(|address| format!("http://{address}")).collect();
    if !urls.is_empty() {
        audience.progress(&format!("HTTP  {}", urls.join("  ")));
    }
    if cfg!(debug_assertions) {
        audience.progress(
            "this build is not optimized; for full speed, use `cargo run --release --bin kv-server -- dev`",
        );
    }

    warn_of_ignored_variables(audience);

    let observer =
        readiness::peer(&runtime, security.clone()).map_err(|error| Exit::Fatal(format!("{error:#}")))?;
    let mut leaders = pin!(leader::report(&runtime, &addresses, &observer));
    let pids: Vec<u32> = nodes.iter().flat_map(|node| &node.process).map(|process| process.pid).collect();
    let ready = async {
        if args.fixture {
            return fixture::announce(&runtime, &addresses, &urls, &pids, security).await;
        }
        readiness::first_write(&runtime, &addresses, security).await?;
        let client = client(&program, &addresses, key_file.as_deref());
        let url = urls.first().map(String::as_str);
        announce(&client, url, runtime.now() - started, folder.is_temporary());
        Ok(())
    };
    tokio::pin!(ready);
    let patience = runtime.sleep_until(started + PATIENCE);
    tokio::pin!(patience);
    let (mut is_ready, mut is_late) = (false, false);
    let ended = loop {
        let due = nodes.iter().filter_map(Node::due).min();
        tokio::select! {
            biased;
            signal = signals.next() => {
                audience.progress(&format!("{signal}: stopping"));
                break Ok(());
            }
            () = fixture::orphaned(&runtime, parent), if args.fixture => break Ok(()),
            Some((id, status)) = died.recv() => {
                let Some(node) = nodes.iter_mut().find(|node| node.plan.id == id) else { continue };
                if args.fixture && !is_ready {
                    let why = node.plan.last_words().unwrap_or_else(|| status.to_string());
                    break Err(Exit::Fatal(format!("node {id} did not start: {why}")));
                }
                node.ended(runtime.now(), status);
                let none_lives = nodes.iter().all(|node| node.process.is_none());
                if none_lives && !is_ready {
                    return Err(Exit::Fatal("no node started".to_owned()));
                }
                if none_lives && nodes.iter().all(|node| node.due().is_none()) {
                    audience.progress("no node is running; press Ctrl-C to end");
                }
            }
            () = runtime.sleep_until(due.unwrap_or(started)), if due.is_some() => {
                let now = runtime.now();
                for node in nodes.iter_mut().filter(|node| node.due().is_some_and(|due| due <= now)) {
                    node.start_again(&runtime, &deaths);
                }
            }
            ready = &mut ready, if !is_ready => {
                is_ready = true;
                match ready {
                    Ok(()) => {}
                    Err(problem) if args.fixture => break Err(Exit::Fatal(format!("{problem:#}"))),
                    Err(problem) => say(&format!("cannot check whether the cluster serves: {problem:#}")),
                }
            }
            () = &mut leaders, if is_ready && !args.fixture => {}
            () = &mut patience, if !is_ready && !is_late => {
                is_late = true;
                audience.progress("no write was possible yet; the log files named above say why. Still waiting.");
            }
        }
    };
    drop(deaths);
    if args.fixture {
        // The data is discarded, so a test need not wait for a clean stop.
        kill(nodes, died).await;
    } else {
        stop(&runtime, &mut signals, nodes, died).await?;
    }
    ended
    // `folder` is dropped after all nodes have stopped: a temporary folder is removed with its content.
}

/// Names the settings in the environment, which the nodes do not get: they may be meant for a real cluster, and name its
/// data or its backups.
fn warn_of_ignored_variables(audience: Audience) {
    let is_set = |name: &String| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let ignored: Vec<String> = RunConfig::environment().filter(is_set).collect();
    if !ignored.is_empty() {
        audience.problem(&format!(
            "dev ignores {}: it takes only the flags in `kv-server dev --help`. For other settings, use `kv-server run`",
            ignored.join(", ")
        ));
    }
}

/// Asks all nodes to stop. Kills the remaining ones after [`STOP`], or at a second signal.
async fn stop(
    runtime: &Runtime,
    signals: &mut Signals,
    mut nodes: Vec<Node>,
    mut died: mpsc::Receiver<(u64, ExitStatus)>,
) -> Result<(), Exit> {
    for node in &mut nodes {
        match &mut node.process {
            Some(process) => drop(process.pipe.take()),
            // The node has ended. If its port is in use again, the user has run the printed command.
            None if UdpSocket::bind(node.plan.address).is_err() => {
                say(&format!("node {} was started by hand and keeps running", node.plan.id));
            }
            None => {}
        }
    }
    let mut interrupted: Option<Signal> = None;
    let mut stopped = runtime.sleep(STOP);
    let mut second = pin!(signals.second(runtime));
    loop {
        tokio::select! {
            biased;
            death = died.recv() => if death.is_none() { break },
            signal = &mut second => {
                interrupted = Some(signal);
                break;
            }
            () = &mut stopped => {
                say("some nodes did not stop in time and are killed");
                break;
            }
        }
    }
    kill(nodes, died).await;
    interrupted.map_or(Ok(()), |signal| Err(Exit::Interrupted(signal)))
}

/// Kills the nodes that still run, and waits for their end.
async fn kill(mut nodes: Vec<Node>, mut died: mpsc::Receiver<(u64, ExitStatus)>) {
    for process in nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
        process.kill.take();
    }
    while died.recv().await.is_some() {}
}

/// Returns the `kv-client` command line for this cluster, without a subcommand.
fn client(program: &Path, addresses: &[SocketAddr], key_file: Option<&Path>) -> String {
    let client = program.with_file_name("kv-client");
    let client = if client.is_file() {
        quote(&client.display().to_string())
    } else if program.components().any(|folder| folder.as_os_str() == "target") {
        // With the same profile and packages as the server, most of the client is compiled already.
        let profile = if cfg!(debug_assertions) { "" } else { " --release" };
        format!("cargo run{profile} --bin kv-client --")
    } else {
        "kv-client".to_owned()
    };
    let is_default = addresses.iter().take(3).map(SocketAddr::port).eq(PORT_DEFAULT..PORT_DEFAULT + 3);
    let endpoints: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
    let endpoints = if is_default { String::new() } else { endpoints.join(",") };
    let line = shell::command_line(&client, &endpoints, key_file);
    match settings_file::find() {
        Some(_) => format!("{line} --config {}", settings_file::NONE),
        None => line,
    }
}

fn announce(client: &str, url: Option<&str>, took: Duration, is_temporary: bool) {
    let seconds = took.as_secs_f64();
    let data = if is_temporary { "and removes its data" } else { "and keeps its data" };
    let curl = url.map(|url| format!("\n  curl {url}/kv/greeting")).unwrap_or_default();
    let settings = settings_file::find().map(|file| {
        format!(
            "Without --config, kv-client uses the cluster in {}, which may be another one.\n",
            file.display()
        )
    });
    let settings = settings.unwrap_or_default();
    say(&format!(
        "ready: first write after {seconds:.2} s. Now type in another terminal:\n\n  \
         {client} put greeting hello{curl}\n\n\
         {settings}Ctrl-C stops the cluster {data}."
    ));
}

impl DevArgs {
    /// Returns the path of the key file, if the cluster uses one. With `--key`, creates the file if it does
    /// not exist.
    fn key_file(&self, runtime: &Runtime, folder: &Folder) -> Result<Option<PathBuf>, Exit> {
        if self.key {
            let file = folder.path().join("key");
            if !file.exists() {
                keygen::make(runtime, &file)?;
            }
            return Ok(Some(file));
        }
        // The printed commands must work in any folder.
        Ok(self.key_file.as_ref().map(|file| path::absolute(file).unwrap_or_else(|_| file.clone())))
    }

    /// Returns the UDP addresses and the HTTP ports of the nodes.
    fn ports(&self, runtime: &Runtime, program: &Path) -> Result<(Vec<SocketAddr>, HttpPorts), Exit> {
        // This also checks the number of nodes.
        let addresses = addresses("port", self.port, self.nodes)?;
        if self.fixture {
            return fixture::ports(runtime, self.nodes);
        }

        let taken = taken_ports(&addresses)?;
        if !taken.is_empty() {
            let instead = free_port(self.port, self.nodes).map(|port| self.line(program, port, self.nodes));
            return Err(Exit::Taken { protocol: "UDP", ports: taken, instead });
        }
        let http_ports = self.http_ports(program, &addresses)?;
        Ok((addresses, http_ports))
    }

    /// Returns whether the nodes serve HTTP.
    fn has_http(&self) -> bool {
        // Programs on this machine need no key for HTTP. A cluster with a key has it only on request.
        self.http_port.is_some() || (http::IS_BUILT && !self.key && self.key_file.is_none())
    }

    /// Returns the HTTP ports of the nodes at the UDP addresses `nodes`, if they have any.
    fn http_ports(&self, program: &Path, nodes: &[SocketAddr]) -> Result<HttpPorts, Exit> {
        let Some(first) = self.http_port else {
            return Ok(HttpPorts::select(nodes).filter(|_| self.has_http()).unwrap_or_default());
        };
        let addresses = addresses("http_port", first, self.nodes)?;
        let taken = http_ports::taken(&addresses);
        if taken.is_empty() {
            return Ok(HttpPorts::given(addresses));
        }
        let instead = HttpPorts::select(nodes).map(|free| {
            let http_port = free.addresses.first().map(SocketAddr::port);
            Self { http_port, ..self.clone() }.line(program, self.port, self.nodes)
        });
        Err(Exit::Taken { protocol: "TCP", ports: taken, instead })
    }

    /// Returns the command line that starts this cluster with another port and number of nodes.
    fn line(&self, program: &Path, port: u16, nodes: usize) -> String {
        let path = |path: &Path| quote(&path.display().to_string());
        let mut line = format!("{} dev --port {port}", path(program));
        if nodes != NODES_DEFAULT {
            line.push_str(&format!(" --nodes {nodes}"));
        }
        if let Some(port) = self.http_port {
            line.push_str(&format!(" --http-port {port}"));
        }
        for (flag, value) in [("--data", &self.data), ("--key-file", &self.key_file)] {
            if let Some(value) = value {
                line.push_str(&format!(" {flag} {}", path(value)));
            }
        }
        for (flag, is_set) in [("--key", self.key), ("--enable-faults", self.enable_faults)] {
            if is_set {
                line.push_str(&format!(" {flag}"));
            }
        }
        line
    }
}

/// Parses a port. [`addresses`] checks whether enough ports follow it.
fn port(text: &str) -> anyhow::Result<u16> {
    text.parse().map_err(|_| anyhow!("must be a port from 1 to {}", u16::MAX))
}

/// Parses a number of nodes. [`addresses`] checks its range.
fn node_count(text: &str) -> anyhow::Result<usize> {
    text.parse().map_err(|_| anyhow!("must be from 1 to {MEMBERS_MAX}"))
}

/// Returns the addresses of `count` nodes, with ports from `first` on. `setting` is the source of `first`.
fn addresses(setting: &str, first: u16, count: usize) -> Result<Vec<SocketAddr>, Exit> {
    if !(1..=MEMBERS_MAX).contains(&count) {
        let problem = format!("= `{count}` must be from 1 to {MEMBERS_MAX}");
        return Err(ConfigError::new("nodes", &problem).into());
    }
    let last = usize::from(first) + count - 1;
    if first == 0 || last > usize::from(u16::MAX) {
        let problem = format!("= `{first}` must leave {count} ports from 1 to {}", u16::MAX);
        return Err(ConfigError::new(setting, &problem).into());
    }
    Ok((first..=u16::MAX).take(count).map(|port| (Ipv4Addr::LOCALHOST, port).into()).collect())
}

/// Returns the ports that are in use by other processes.
fn taken_ports(addresses: &[SocketAddr]) -> Result<Vec<u16>, Exit> {
    let mut taken = Vec::new();
    for address in addresses {
        match UdpSocket::bind(address) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => taken.push(address.port()),
            Err(error) => return Err(Exit::Listen { address: *address, error }),
        }
    }
    Ok(taken)
}

/// Returns the first of `count` consecutive free ports above `first`.
fn free_port(first: u16, count: usize) -> Option<u16> {
    let is_free = |port: &u16| {
        let addresses = addresses("port", *port, count).unwrap_or_default();
        !addresses.is_empty() && taken_ports(&addresses).is_ok_and(|taken| taken.is_empty())
    };
    (first..=u16::MAX).step_by(10).skip(1).find(is_free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_counts_and_ports_out_of_range_are_usage_errors() {
        for (port, count) in [(0, 3), (65_534, 3), (7301, 0), (7301, MEMBERS_MAX + 1)] {
            assert_eq!(addresses("port", port, count).unwrap_err().code(), 2, "{port} {count}");
        }
    }
}
