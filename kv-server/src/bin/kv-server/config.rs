//! Configuration of one node, from the command line, the environment, a file and the defaults, in this order
//! of precedence.
//!
//! Every setting has one name: `--enable-faults` on the command line, `KV_ENABLE_FAULTS` in the environment,
//! `enable_faults` in the TOML file. All three provide text for the same parser, so a mistake causes the same
//! error message everywhere. Other `KV_*` variables are ignored, unless `misspelt` refuses them: some belong to
//! the client, and container systems add their own.
//!
//! `settings` collects the texts, and `typed` parses each of them once into [`NodeSettings`]. etcd's flags supply
//! typed values to the same struct. [`RunConfig::new`] validates it, whatever its sources were.
//!
//! This module opens neither a port nor the data.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use kv_server::server::{MembersOnly, ServerConfig};
use kv_server_cluster::size::SizeConfig;
use raft_node::config::{ROUND_TRIP_DEFAULT, Timers};
use raft_node::offline::Founder;
use raft_node::{NodeConfig, Profile};
use rpc_core::security::Security;

use self::backup::{BackupArgs, BackupConfig, BackupLocation};
use self::history::HistoryConfig;
use self::http::HttpConfig;
use self::log::LogFormat;
use self::members::Members;
use self::quotas::QuotaFile;
use self::settings::{ConfigError, Settings, variable_name};
use self::typed::NodeSettings;
use self::values::{own_id, path_of};
use crate::credentials::cluster_keys::ClusterKeys;

pub(crate) mod backup;
#[cfg(feature = "http")]
pub(crate) mod etcd_port;
mod file;
mod history;
#[cfg_attr(not(feature = "http"), path = "config/http/absent.rs")]
pub(crate) mod http;
pub(crate) mod log;
mod members;
pub(crate) mod memory;
pub(crate) mod misspelt;
mod profile;
pub(crate) mod quotas;
pub(crate) mod settings;
mod threads;
pub(crate) mod typed;
pub(crate) mod urls;
pub(crate) mod values;

/// End of the output of `kv-server run --help`.
pub(crate) const SOURCES: &str = "Each option but --rebuild and --check can also be set by a variable (KV_ID \
                                  for --id) or in the file of --config. Options win over variables, and \
                                  variables over the file.";

/// Options of `kv-server run`. Each may be set in the environment (`KV_ID`) or in the file (`id`) instead.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct RunArgs {
    /// Number of this node in --members, or a host name that ends with it, as in kv-0 [required]
    ///
    /// From 0 to 999. A data directory belongs to the number with which it was created.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) id: Option<String>,
    /// All members, with the addresses at which they reach each other: 1=HOST:PORT,2=HOST:PORT,3=HOST:PORT [required]
    ///
    /// At most 15. In the file, it can also be a list or a table. With --size, it is one address with {} for the
    /// number from 0, as in kv-{}.kv:7301.
    #[arg(long, value_name = "LIST")]
    pub(crate) members: Option<String>,
    /// Number of members of a new cluster, from 1 to 15, for a pattern in --members
    ///
    /// Nodes then join and heal by themselves. After the first `kv-client member resize`, the size stored in the
    /// cluster applies.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) size: Option<String>,
    /// Text on which the founders of a new cluster must agree; a new token makes a new cluster
    #[arg(long, value_name = "TEXT")]
    pub(crate) cluster_token: Option<String>,
    /// Name of this member, which it keeps when it is replaced [default: its number in --members]
    ///
    /// Up to 255 bytes. Messages show it, and commands accept it.
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Peer URLs that lists of the members show for this one [default: udp:// with its address]
    ///
    /// They are separated by commas. The members still call each other at the addresses in --members.
    #[arg(long, value_name = "URLS")]
    pub(crate) peer_advertise: Option<String>,
    /// UDP address to listen on [default: this node's address in --members]
    ///
    /// Required if that address is a name, as in a container: `0.0.0.0:7301` for IPv4, `[::]:7301` for IPv4 and IPv6.
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<String>,
    /// Data directory of this node [required]
    ///
    /// It is created if it is missing, and locked while it is in use.
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<String>,
    /// Directory in which this node records that it has had a cluster [default: `evidence` beside a settings file with
    /// `relative_to_file`, as from `init`]
    ///
    /// Keep it off the data volume. If all members then start with empty data directories, they wait for
    /// `kv-server start-over` instead of serving an empty store.
    #[arg(long, value_name = "DIR")]
    pub(crate) evidence_dir: Option<String>,
    /// With an empty data directory, wait to be added to a running cluster instead of forming a new one
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) join: Option<String>,
    /// While this node leads, answer linearizable reads without asking a majority each time
    ///
    /// This trusts clocks: first read docs/reference/guarantees.md. Each node has its own setting.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) lease_reads: Option<String>,
    /// Round trip for which heartbeats and election timeouts are sized, up to 400ms [default: 150ms]
    ///
    /// Set the same value on all members. Distant members work without it. With a higher value, a new leader takes
    /// longer. Cannot be combined with --lease-reads.
    #[arg(long, value_name = "TIME")]
    pub(crate) round_trip: Option<String>,
    /// Send each UDP datagram by itself (no GSO), for network cards that lose batches
    ///
    /// Without this, a node finds such paths by itself, and tries batches again from time to time.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) no_udp_batching: Option<String>,
    /// Let clients cut, delay or damage the links of this node, for tests
    ///
    /// `kv-client status` shows it.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) enable_faults: Option<String>,
    /// File with the cluster's key (see keygen). Without it, traffic is not encrypted
    ///
    /// It is read again when it changes, and has two keys during a key rotation.
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<String>,
    /// Allow unencrypted traffic on addresses other than loopback
    ///
    /// Has no effect with --key-file.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) insecure: Option<String>,
    /// Refuse clients at the UDP port, so that they must use the HTTP port [default: true without a key if
    /// authentication is on, or with a token or a client CA]
    ///
    /// This does not replace a key. With false and no key, every UDP client is root.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) members_only: Option<String>,
    /// TCP addresses of the HTTP port, for curl and etcd clients, as in 127.0.0.1:2379 [default: no HTTP port]
    ///
    /// They are separated by commas. `http://` or `https://` before an address decides whether it has TLS.
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) http: Option<String>,
    /// URLs at which clients reach the HTTP port, as in `http://node1:2379` [default: those of --http]
    ///
    /// They are separated by commas, and all nodes list them. Required if --http is `0.0.0.0` or `[::]`.
    #[arg(long, value_name = "URLS")]
    pub(crate) http_advertise: Option<String>,
    /// List the members' loopback URLs only to etcd clients that connect to a loopback address, and their other URLs
    /// only to other clients
    ///
    /// For containers with published ports. Put both kinds of URL into --http-advertise.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) http_split_horizon: Option<String>,
    /// TCP addresses that serve only metrics and health, without TLS or credentials, as in 0.0.0.0:2381
    ///
    /// They give no access to keys, and also work without --http.
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) http_metrics: Option<String>,
    /// File with the token that HTTP requests must carry
    ///
    /// The token is one word. With --http-client-ca, either the token or a certificate is enough.
    #[arg(long, value_name = "FILE")]
    pub(crate) http_token_file: Option<String>,
    /// File with the TLS certificate of the HTTP port, followed by any intermediate certificates
    ///
    /// It is read again when it changes.
    #[arg(long, value_name = "FILE")]
    pub(crate) http_tls_cert: Option<String>,
    /// File with the private key of --http-tls-cert
    #[arg(long, value_name = "FILE")]
    pub(crate) http_tls_key: Option<String>,
    /// File with the certificate authorities (CA) that sign client certificates
    ///
    /// Such a certificate replaces the token. Needs --http-tls-cert.
    #[arg(long, value_name = "FILE")]
    pub(crate) http_client_ca: Option<String>,
    /// Allow an HTTP port on addresses other than loopback without TLS, or without token and client certificates
    ///
    /// With `without-key`, this applies only while the node has no --key-file.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) http_insecure: Option<String>,
    /// While users are on, check logins as etcd does since 3.6.9 [default: true]
    ///
    /// etcd's API then shows the members and the status only after a login, and the leases only to a user who may
    /// read their keys. Older versions of Patroni need false.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) strict_auth: Option<String>,
    /// Time between two progress notifications for an idle watch that asks for them, from 100ms to 24h [default: 5s]
    #[arg(long, value_name = "TIME")]
    pub(crate) http_progress_interval: Option<String>,
    /// Maximum number of operations in a transaction of etcd's API, up to 10000 [default: 128]
    ///
    /// It limits the comparisons, and the operations in each branch. As in etcd, a nested transaction may have what
    /// the longest list around it leaves. It applies to requests at this node, so members may differ.
    #[arg(long, value_name = "COUNT")]
    pub(crate) max_txn_ops: Option<String>,
    /// Maximum size of a request of etcd's API at this node, from 1KiB to 10MiB [default: 1536KiB]
    ///
    /// A request is one log entry.
    #[arg(long, value_name = "SIZE")]
    pub(crate) max_request_bytes: Option<String>,
    /// Memory that this node may use, at least 256MiB [default: what its control group or the machine allows]
    ///
    /// Bytes, or a number with a unit, as in 500MB (powers of 1000) or 512MiB (powers of 1024).
    #[arg(long, value_name = "SIZE")]
    pub(crate) memory: Option<String>,
    /// Number of threads that serve the HTTP port, lists and watches, from 1 to 1024 [default: the processors that
    /// its control group or the machine allows]
    ///
    /// The default is at most one for each 64 MiB of --memory. Consensus, the log and the state have threads of their
    /// own.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    pub(crate) threads: Option<String>,
    /// Size of the earlier versions of keys that the cluster keeps, from 1MiB to 64GiB [default: 64MiB, and more for
    /// the last 10 minutes]
    ///
    /// Each version takes 120 to 200 bytes of memory on every node. Set it on all members: the leader's value applies,
    /// and stays if the setting is removed.
    #[arg(long, value_name = "SIZE")]
    pub(crate) history_size: Option<String>,
    /// Age of the earlier versions of keys that the cluster keeps, from 1m to 400d [default: 24h]
    ///
    /// Set it on all members, like --history-size.
    #[arg(long, value_name = "TIME")]
    pub(crate) history_age: Option<String>,
    /// TOML file that limits the keys and bytes below prefixes
    ///
    /// A line looks like `"app/" = { keys = 10000, bytes = "100MiB" }`. Give all members the same file. It is read
    /// again at SIGHUP.
    #[arg(long, value_name = "FILE")]
    pub(crate) quota_file: Option<String>,
    /// Log reads and writes that take longer than this, at most one per second [default: 500ms]
    #[arg(long, value_name = "TIME")]
    pub(crate) slow_request: Option<String>,
    /// Read all data again this often, to find and repair damage [default: 24h]
    #[arg(long, value_name = "TIME")]
    pub(crate) scrub_interval: Option<String>,
    /// Hold the cluster at this format level, 10 or higher, so that an upgrade can be rolled back
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) format_level_max: Option<String>,
    /// File to which this node adds changes of keys, rights and members, snapshots and denied requests, as JSON lines
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_file: Option<String>,
    #[command(flatten)]
    pub(crate) backup: BackupArgs,
    /// Time between two uploads of the changes, from 1s to 5m [default: 2s]
    #[arg(long, value_name = "TIME")]
    pub(crate) backup_every: Option<String>,
    /// Time between two full snapshots in the backups, from 1s to 30d [default: 1h]
    #[arg(long, value_name = "TIME")]
    pub(crate) backup_full_every: Option<String>,
    /// Numbers of hourly, daily and weekly backups to keep [default: 24h,7d,4w]
    ///
    /// A kind that is left out is not kept, but the last hour always is.
    #[arg(long, value_name = "LIST")]
    pub(crate) backup_keep: Option<String>,
    /// Events to log to standard error: off, error, warn, info, debug, trace, or a list of target=level [default: info]
    ///
    /// Unless the filter names them, `openraft` logs only errors, and `sled` errors and warnings.
    #[arg(long, value_name = "FILTER")]
    pub(crate) log: Option<String>,
    /// Form of the log: text, or json for one object in each line [default: text]
    ///
    /// An object has `level`, `ts`, `msg` and the fields of its event.
    #[arg(long, value_name = "FORMAT")]
    pub(crate) log_format: Option<String>,
    /// TOML file with any of these settings
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<String>,
    /// If this node's data is lost or cannot be repaired, copy it from the other members once they are a quorum
    /// [default: false; true with --size]
    ///
    /// The node keeps its place, and gets a new node id. Damaged or outdated data is set aside. The setting is safe to leave on.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) replace_lost: Option<String>,
    /// Let etcd start in the data directory without `kv-server hand-back` [default: false]
    ///
    /// etcd then serves its own files, without any write that this store has made.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) allow_etcd_rollback: Option<String>,
    /// If the data is damaged or lost, copy it from the other members; the node gets a new node id
    #[arg(long)]
    pub(crate) rebuild: bool,
    /// Stop when standard input closes, because the process that started this node has ended
    #[arg(long, hide = true)]
    pub(crate) supervised: bool,
    /// The temporary directory of the cluster, which its last node removes
    #[arg(long, hide = true, value_name = "DIR")]
    pub(crate) temporary: Option<PathBuf>,
}

/// Configuration of `kv-server run`.
#[derive(Clone, Debug)]
pub(crate) struct RunConfig {
    pub(crate) server: ServerConfig,
    pub(crate) profile: Profile,
    /// The node has data, and no setting names its address. Its entry in the members is then only a default, which
    /// must not replace the stored address, and `profile` has no peer URLs.
    pub(crate) is_address_guessed: bool,
    /// Text on which the founders of a cluster must agree, if one is given.
    pub(crate) cluster_token: Option<String>,
    /// Memory in bytes that the node may use, if it is known.
    pub(crate) memory: Option<u64>,
    /// Number of workers.
    pub(crate) threads: NonZeroUsize,
    pub(crate) history: HistoryConfig,
    pub(crate) slow_request: Option<Duration>,
    pub(crate) scrub_interval: Option<Duration>,
    pub(crate) backup: Option<BackupConfig>,
    /// Set if the members come from a pattern.
    pub(crate) size: Option<SizeConfig>,
    /// Format level above which this node does not let the cluster go.
    pub(crate) format_level_max: Option<u8>,
    pub(crate) listen: SocketAddr,
    pub(crate) no_udp_batching: bool,
    pub(crate) http: Option<HttpConfig>,
    /// File for the audit log, if there is one.
    pub(crate) audit_file: Option<PathBuf>,
    pub(crate) quota_file: Option<QuotaFile>,
    pub(crate) data: PathBuf,
    pub(crate) evidence_dir: Option<PathBuf>,
    /// File with the cluster's key, for commands that are shown to the user.
    pub(crate) key_file: Option<PathBuf>,
    /// Keys in that file.
    pub(crate) keys: Option<ClusterKeys>,
    pub(crate) members_only: MembersOnly,
    pub(crate) log: LogFilter,
    pub(crate) log_format: LogFormat,
    pub(crate) supervised: bool,
    pub(crate) rebuild: bool,
    pub(crate) replace_lost: bool,
    pub(crate) allow_etcd_rollback: bool,
}

/// Filter of the log. An invalid one is replaced by the default, because a typing error must not disable the
/// log.
#[derive(Clone, Debug)]
pub(crate) struct LogFilter {
    pub(crate) text: String,
    /// Reason why the default is used instead of the setting.
    pub(crate) problem: Option<ConfigError>,
}

impl RunConfig {
    /// Returns the environment variables that a node reads or refuses, except for that of the log filter.
    pub(crate) fn environment() -> impl Iterator<Item = String> {
        let names = typed::NAMES.iter().copied().filter(|name| *name != "log").chain(["config"]);
        names.map(variable_name).chain(misspelt::in_environment())
    }

    /// Combines the settings from all sources, as [`NodeSettings::fill`] does, and validates them.
    pub(crate) fn load(
        args: RunArgs,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let settings = NodeSettings::default().fill(args, &environment)?;
        // `environment` cannot list its variables.
        misspelt::check(&settings, misspelt::in_environment().filter(|name| environment(name).is_some()))?;
        Self::new(&settings)
    }

    /// Validates the settings, applies the defaults, and reads the files of keys and certificates.
    pub(crate) fn new(settings: &NodeSettings) -> Result<Self, ConfigError> {
        let id = settings.id.required()?;
        let Members { listed: members, size } = Members::new(settings, id)?;
        let is_beyond_size = size.as_ref().is_some_and(|it| id >= it.size);
        let joining = settings.join.is_on()? || is_beyond_size;
        let own = members.iter().find(|(member, _)| *member == id).map(|(_, address)| address.clone());
        if own.is_none() {
            return Err(settings.members.error(&format!("must hold this node's own id {id}")));
        }

        let listen = match settings.listen.get()? {
            Some(listen) => listen,
            None => own.and_then(|own| own.parse().ok()).ok_or_else(|| {
                let problem = "is not set, and this node's address in the members is a name: \
                               say where to listen, as in 0.0.0.0:7301";
                ConfigError::new("listen", problem)
            })?,
        };
        let insecure = settings.insecure.is_on()?;
        let key_file = settings.key_file.get()?;
        let keys = settings.key_file.checked(|file| ClusterKeys::read(&file))?;
        let members_only = match settings.members_only.get()? {
            Some(true) => MembersOnly::Always,
            None if keys.is_none() => MembersOnly::IfProtected,
            Some(false) | None => MembersOnly::Never,
        };
        let security = match (&keys, &settings.private_key) {
            (Some(keys), _) => keys.security(),
            (None, Some(key)) => Security::shared_key(key.clone()),
            (None, None) if !listen.ip().is_loopback() && !insecure => {
                let problem = "is not loopback, and packets are not encrypted: name a --key-file \
                               (kv-server keygen), or add --insecure if the network is trusted";
                return Err(settings.listen.error(problem));
            }
            (None, None) => Security::insecure(),
        };

        let http = http::validate(settings)?;
        let client_urls = http.as_ref().map(HttpConfig::advertised).unwrap_or_default();
        let profile = profile::validate(settings, client_urls)?;
        let audit_file = settings.audit_file.get()?;
        let replace_lost = settings.replace_lost.is_on()?;
        let data = settings.data.required()?;
        let log = match settings.log.get() {
            Ok(text) => LogFilter { text: text.unwrap_or_else(|| log::DEFAULT.to_owned()), problem: None },
            Err(problem) => LogFilter { text: log::DEFAULT.to_owned(), problem: Some(problem) },
        };

        let mut node = NodeConfig::new(id, members);
        node.joining = joining;
        node.lease_reads = settings.lease_reads.is_on()?;
        if let Some(time) = settings.round_trip.get()? {
            if node.lease_reads && time > ROUND_TRIP_DEFAULT {
                let problem =
                    "does not go together with lease_reads, which needs the same timers on all members";
                return Err(settings.round_trip.error(problem));
            }
            node.timers = Timers::for_round_trip(time);
        }
        if let Some(timeout) = settings.election_timeout {
            node.timers = node.timers.with_election_timeout(timeout);
        }
        let mut server = ServerConfig::new(node, security);
        server.enable_faults = settings.enable_faults.is_on()?;
        let memory = settings.memory.get()?.or_else(kv_client::memory::available);
        if let Some(memory) = memory {
            server.set_memory(memory);
        }

        let history = HistoryConfig::new(settings)?;
        let backup = BackupConfig::new(settings, &data)?;
        let format_level_max = settings.format_level_max.get()?;
        Ok(Self {
            server,
            profile,
            is_address_guessed: settings.is_address_guessed,
            cluster_token: settings.cluster_token.get()?,
            memory,
            threads: settings.threads.get()?.unwrap_or_else(|| threads::available(memory)),
            history,
            slow_request: settings.slow_request.get()?,
            scrub_interval: settings.scrub_interval.get()?,
            backup,
            size,
            format_level_max,
            listen,
            no_udp_batching: settings.no_udp_batching.is_on()?,
            http,
            audit_file,
            quota_file: settings.quota_file.checked(QuotaFile::open)?,
            data,
            evidence_dir: settings.evidence_dir.get()?,
            key_file,
            keys,
            members_only,
            log,
            log_format: settings.log_format.get()?.unwrap_or_default(),
            supervised: settings.supervised,
            rebuild: settings.rebuild,
            replace_lost,
            allow_etcd_rollback: settings.allow_etcd_rollback.is_on()?,
        })
    }
}

/// Flags for the first member of a new cluster.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FounderArgs {
    /// Id of the node that becomes the first member
    #[arg(long, value_name = "N")]
    id: Option<String>,
    /// All members, as for `run`: 1=HOST:PORT,2=HOST:PORT,3=HOST:PORT
    #[arg(long, value_name = "LIST")]
    members: Option<String>,
    /// Data directory to create; an existing one must be empty but for lost+found
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Key file that the new cluster will use, for the commands that are printed
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// TOML file of `run`. With it, or if --id, --members or --data is missing, these four settings are found as `run`
    /// finds them, also in `KV_*` variables
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
}

impl FounderArgs {
    /// Returns the flags `--data` and `--config` alone.
    pub(crate) fn with_target(data: Option<PathBuf>, config: Option<String>) -> Self {
        Self { id: None, members: None, data, key_file: None, config }
    }

    /// Returns the data folder, even if other settings are wrong.
    pub(crate) fn target(&self) -> Option<PathBuf> {
        let environment = |name: &str| std::env::var(name).ok();
        let home = environment("HOME");
        let path = |text: &str| path_of(text, home.as_deref());
        let in_variable = || {
            let only_data = |name: &str| environment(name).filter(|_| name == variable_name("data"));
            Settings::collect(None, vec![("data", None)], only_data).ok()?.required("data", path).ok()
        };
        let in_file = || {
            let config = self.config().or_else(|| environment(&variable_name("config")))?;
            let settings = file::read(&path(config.trim()).ok()?).ok()?;
            path(&settings.iter().find(|setting| setting.key == "data")?.text).ok()
        };
        self.data.clone().or_else(in_variable).or_else(in_file)
    }

    /// Returns the file of `--config`.
    pub(crate) fn config(&self) -> Option<String> {
        self.config.clone()
    }
}

/// Loads the place of the backups for a command other than `run`, from the same sources.
pub(crate) fn backup_location(
    backup: BackupArgs,
    config: Option<String>,
) -> Result<BackupLocation, ConfigError> {
    let environment = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
    let settings =
        NodeSettings::default().fill(RunArgs { backup, config, ..RunArgs::default() }, &environment)?;
    let location = BackupLocation::new(&settings)?;
    if location.is_missing_folder() {
        return Err(settings.backup_to.error("is no directory on this machine"));
    }
    Ok(location)
}

/// Configuration of the first member of a new cluster.
#[derive(Clone, Debug)]
pub(crate) struct FounderConfig {
    pub(crate) founder: Founder,
    /// Members on which the same state may be restored. With a pattern, those up to the founder.
    pub(crate) members: Vec<(u64, String)>,
    /// Addresses of the other members, unless they add themselves.
    pub(crate) others: Vec<String>,
    /// Lowest id of all members.
    pub(crate) first_id: u64,
    pub(crate) data: PathBuf,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) format_level_max: Option<u8>,
}

impl FounderConfig {
    /// Takes the flags. With `--config` or incomplete flags, combines all sources as [`RunConfig::load`] does.
    pub(crate) fn load(args: FounderArgs) -> Result<Self, ConfigError> {
        let FounderArgs { id, members, data, key_file, config } = args;
        // Complete flags may describe another cluster than the variables of the shell do.
        let uses_variables = config.is_some() || id.is_none() || members.is_none() || data.is_none();
        let environment = |name: &str| {
            Some(std::env::var_os(name).filter(|_| uses_variables)?.to_string_lossy().into_owned())
        };
        let home = environment("HOME");
        let path = |text: &str| path_of(text, home.as_deref());
        let flags = RunArgs { id, members, ..RunArgs::default() }.into_flags();
        let mut settings = Settings::collect(config, flags, environment)?;
        let Some(id) = settings.optional("id", own_id)? else {
            let problem = "is not set: use --id, --members and --data, their KV_* variables, or --config";
            return Err(ConfigError::new("id", problem));
        };
        let (members, has_pattern) = Members::of_founder(&mut settings, id)?;
        let (own, others): (Vec<_>, Vec<_>) = members.iter().cloned().partition(|(member, _)| *member == id);
        let Some((id, address)) = own.into_iter().next() else {
            return Err(settings.contradiction("members", &format!("must hold the founder's id {id}")));
        };
        Ok(Self {
            founder: Founder { id, address },
            first_id: others.iter().map(|(other, _)| *other).fold(id, u64::min),
            members,
            others: others.into_iter().filter(|_| !has_pattern).map(|(_, address)| address).collect(),
            data: match data {
                Some(data) => data,
                None => settings.required("data", path)?,
            },
            key_file: match key_file {
                Some(file) => Some(file),
                None => settings.optional("key_file", path)?,
            },
            format_level_max: settings.optional("format_level_max", values::format_level)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rpc_core::driver::key_file;
    use rpc_core::security::SharedKey;

    use super::*;

    const MEMBERS: &str = "1=127.0.0.1:7301,2=127.0.0.1:7302,3=127.0.0.1:7303";

    fn args() -> RunArgs {
        RunArgs {
            id: Some("1".to_owned()),
            members: Some(MEMBERS.to_owned()),
            data: Some("data".to_owned()),
            ..RunArgs::default()
        }
    }

    fn load(args: RunArgs) -> Result<RunConfig, String> {
        RunConfig::load(args, |_| None).map_err(|error| error.to_string())
    }

    fn file(text: &str) -> (tempfile::NamedTempFile, Option<String>) {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        let path = file.path().display().to_string();
        (file, Some(path))
    }

    #[test]
    fn a_node_listens_on_its_own_member_address_unless_told_otherwise() {
        let config = load(args()).unwrap();
        assert_eq!(config.listen, "127.0.0.1:7301".parse().unwrap());
        assert_eq!(config.server.node.members.len(), 3);
        assert!(!config.server.node.joining && !config.server.enable_faults);
        assert!(!config.server.node.lease_reads, "clocks are trusted only on request");
        let config = load(RunArgs { listen: Some("127.0.0.1:9".to_owned()), ..args() }).unwrap();
        assert_eq!(config.listen.port(), 9);
    }

    #[test]
    fn a_flag_goes_before_the_environment_before_the_file() {
        let (_file, config) =
            file("id = 3\nlog = \"warn\"\nenable_faults = true\nlease_reads = false\ndata = \"from-file\"");
        let environment = |name: &str| match name {
            "KV_ID" => Some("2".to_owned()),
            "KV_LOG" => Some("debug".to_owned()),
            "KV_LEASE_READS" => Some("true".to_owned()),
            "KV_ENDPOINTS" => Some("not ours".to_owned()),
            _ => None,
        };
        let loaded = RunConfig::load(RunArgs { config, ..args() }, environment).unwrap();
        assert_eq!(loaded.server.node.id, 1);
        assert_eq!(loaded.log.text, "debug,openraft=error,sled=warn");
        assert!(loaded.server.enable_faults && loaded.server.node.lease_reads);
        assert_eq!(loaded.data, PathBuf::from("data"));
    }

    #[test]
    fn members_may_be_text_a_list_or_a_table_in_the_file() {
        for text in [
            format!("members = \"{MEMBERS}\""),
            "members = [\"1=127.0.0.1:7301\", \"2=127.0.0.1:7302\", \"3=127.0.0.1:7303\"]".to_owned(),
            "[members]\n1 = \"127.0.0.1:7301\"\n2 = \"127.0.0.1:7302\"\n3 = \"127.0.0.1:7303\"".to_owned(),
        ] {
            let (_file, config) = file(&text);
            let loaded = load(RunArgs { config, members: None, ..args() }).unwrap();
            assert_eq!(loaded.server.node.members, values::members(MEMBERS).unwrap());
        }
    }

    #[test]
    fn every_mistake_names_the_setting_and_what_it_must_be() {
        let with = |change: fn(&mut RunArgs)| {
            let mut args = args();
            change(&mut args);
            load(args).unwrap_err()
        };
        let cases = [
            (
                with(|args| args.id = Some("1000".into())),
                "setting `id` (from --id) must be a whole number from 0 to 999",
            ),
            (with(|args| args.id = Some("4".into())), "must hold this node's own id 4"),
            (with(|args| args.members = Some("1=a".into())), "must be HOST:PORT"),
            (with(|args| args.members = Some("1=a:0".into())), "a port from 1 to 65535"),
            (with(|args| args.members = Some("1=a:1,1=b:1".into())), "has the id 1 twice"),
            (with(|args| args.members = Some("1=a:1,2=a:1".into())), "has the address `a:1` twice"),
            (with(|args| args.members = Some("a:1".into())), "must be ID=HOST:PORT"),
            (with(|args| args.members = Some("1=a:1;2=b:1".into())), "must have commas between the members"),
            (with(|args| args.members = Some("1=a:1\n2=b:1".into())), "must have commas between the members"),
            (with(|args| args.members = Some("1=0.0.0.0:1".into())), "the other nodes reach"),
            (with(|args| args.members = Some("1=::1:7301".into())), "an IPv6 address in brackets"),
            (with(|args| args.members = Some("1=node1:1".into())), "say where to listen"),
            (with(|args| args.listen = Some("node1:7301".into())), "must be IP:PORT"),
            (with(|args| args.listen = Some("0.0.0.0:7301".into())), "add --insecure"),
            (with(|args| args.data = None), "use --data, KV_DATA or the file of --config"),
            (with(|args| args.join = Some("yes".into())), "setting `join` (from --join) must be true"),
            (with(|args| args.config = Some("no-such-file".into())), "`no-such-file` cannot be read"),
        ];
        for (message, expected) in cases {
            assert!(message.contains(expected), "{message:?} lacks {expected:?}");
        }
    }

    #[test]
    fn unknown_and_mistyped_keys_of_the_file_are_errors() {
        for (text, expected) in [
            ("# ids\n  idd = 1", "has the unknown key `idd` at line 2, column 9; known are id,"),
            ("id = 1.5", ", line 1, column 6) must be a whole number"),
            ("join = true\nid = \"one\"", ", line 2, column 6) must be a whole number"),
            ("id = [[1]]", "is wrong at line 1, column 6: `id` must be a text, a number, a list or a table"),
            ("join = true\nid = ", "is not TOML: line 2, column 6: "),
            ("id 1", "is not TOML: line 1, column 4"),
        ] {
            let (_file, config) = file(text);
            let message = load(RunArgs { config, id: None, ..args() }).unwrap_err();
            assert!(message.contains(expected), "{message:?} lacks {expected:?}");
        }
    }

    #[test]
    fn a_file_is_read_as_editors_on_windows_save_it() {
        let text = "\u{feff}id = 2\r\n";
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(&bytes).unwrap();
            let config = Some(file.path().display().to_string());
            assert_eq!(load(RunArgs { config, id: None, ..args() }).unwrap().server.node.id, 2);
        }
    }

    #[test]
    fn no_error_repeats_the_value_of_a_setting() {
        const SECRET: &str = "Zq8example41";
        let values =
            [SECRET.to_owned(), format!("1=a:1,2=me:{SECRET}@b:1"), format!("https://me:{SECRET}@b:1")];
        for name in typed::NAMES {
            for value in &values {
                let environment = |asked: &str| match asked {
                    _ if asked == variable_name(name) => Some(value.clone()),
                    "KV_ID" => Some("1".to_owned()),
                    "KV_MEMBERS" => Some(MEMBERS.to_owned()),
                    "KV_DATA" => Some("data".to_owned()),
                    "KV_HTTP" => cfg!(feature = "http").then(|| "127.0.0.1:2379".to_owned()),
                    _ => None,
                };
                let error =
                    RunConfig::load(RunArgs::default(), environment).map_or_else(Some, |it| it.log.problem);
                let message = error.map(|error| format!("{error} {error:?}")).unwrap_or_default();
                // The error of a key file has its name, unless that contains a key.
                assert!(!message.contains(SECRET) || *name == "key_file", "{message}");
            }
        }
        for line in [format!("id = {SECRET}"), format!("{SECRET}=="), format!("id = \"\\{SECRET}\"")] {
            let (_file, config) = file(&line);
            let message = load(RunArgs { config, ..args() }).unwrap_err();
            assert!(message.contains("line 1") && !message.contains(SECRET), "{message}");
        }
    }

    #[test]
    fn a_pod_of_a_stateful_set_takes_its_id_from_its_name() {
        let members = Some("0=kv-0.kv:7301,1=kv-1.kv:7301,2=kv-2.kv:7301".to_owned());
        for (id, expected) in [("0", 0), ("kv-0", 0), ("kv-2", 2), ("my-store-1", 1)] {
            let listen = Some("127.0.0.1:7301".to_owned());
            let args = RunArgs { id: Some(id.to_owned()), members: members.clone(), listen, ..args() };
            assert_eq!(load(args).unwrap().server.node.id, expected, "{id}");
        }
        let message = load(RunArgs { id: Some("kv".to_owned()), ..args() }).unwrap_err();
        assert!(message.contains("or a name that ends with `-` and one, as in kv-0"), "{message}");
    }

    #[test]
    fn variables_may_be_empty_or_have_spaces_but_no_quotes() {
        let with = |name: &'static str, value: &'static str| {
            let environment = move |asked: &str| (asked == name).then(|| value.to_owned());
            RunConfig::load(args(), environment).map_err(|error| error.to_string())
        };
        for name in ["KV_LISTEN", "KV_KEY_FILE", "KV_JOIN", "KV_LOG", "KV_CONFIG", "KV_INSECURE"] {
            assert!(with(name, "").is_ok() && with(name, " ").is_ok(), "{name}");
        }
        assert!(with("KV_ENABLE_FAULTS", "\u{feff} true\r").unwrap().server.enable_faults);
        let message = with("KV_LISTEN", "\"127.0.0.1:7301\"").unwrap_err();
        assert!(message.contains("(from KV_LISTEN) has quotes in its value: remove them"), "{message}");
        assert!(with("KV_LOG", "\"info\"").unwrap().log.problem.is_some());
        assert!(
            with("KV_KEY_FILE", "/k\u{fffd}y").unwrap_err().ends_with("(from KV_KEY_FILE) is not UTF-8 text")
        );
        let members = Some(format!(" {}, ", MEMBERS.replace(',', " , ")));
        assert_eq!(load(RunArgs { members, ..args() }).unwrap().server.node.members.len(), 3);
    }

    #[test]
    fn an_unknown_level_is_named_and_does_not_silence_the_node() {
        let log = load(RunArgs { log: Some("loud".to_owned()), ..args() }).unwrap().log;
        assert_eq!(log.text, log::DEFAULT);
        let problem = log.problem.unwrap().to_string();
        assert!(problem.starts_with("setting `log` (from --log) has an unknown level"), "{problem}");
    }

    #[test]
    fn a_tilde_is_the_home_folder() {
        let data = |data: &str, home: Option<&str>| {
            let home = home.map(str::to_owned);
            let environment = move |name: &str| home.clone().filter(|_| name == "HOME");
            let args = RunArgs { data: Some(data.to_owned()), ..args() };
            RunConfig::load(args, environment).map(|config| config.data).map_err(|error| error.to_string())
        };
        assert_eq!(data("~/kv/1", Some("/home/me")), Ok(PathBuf::from("/home/me/kv/1")));
        assert_eq!(data("~", Some("/home/me")), Ok(PathBuf::from("/home/me")));
        assert!(data("~/kv", None).unwrap_err().contains("HOME is not set"));
        for other in ["~you/kv", "$HOME/kv", "${HOME}/kv"] {
            assert!(data(other, Some("/home/me")).unwrap_err().contains("write the whole path"), "{other}");
        }
    }

    #[test]
    fn a_key_file_encrypts_and_needs_no_consent_to_insecurity() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        key_file::write(&path, &SharedKey::new([3; 32])).unwrap();
        let anywhere = || RunArgs {
            listen: Some("0.0.0.0:7301".to_owned()),
            key_file: Some(path.display().to_string()),
            ..args()
        };
        assert!(load(anywhere()).unwrap().server.security.is_encrypted());
        assert!(!load(args()).unwrap().server.security.is_encrypted());
        let both = load(RunArgs { insecure: Some("true".to_owned()), ..anywhere() }).unwrap();
        assert!(both.server.security.is_encrypted(), "the key wins");
        let none = load(RunArgs { key_file: Some("no-such-file".to_owned()), ..args() }).unwrap_err();
        assert!(
            none.contains("`key_file` (from --key-file) cannot be used: key file no-such-file"),
            "{none}"
        );
    }

    #[test]
    fn members_far_apart_have_longer_timers_and_no_lease_reads() {
        let far = |text: &str| RunArgs { round_trip: Some(text.to_owned()), ..args() };
        let timers = |text| load(far(text)).unwrap().server.node.timers;
        assert_eq!(timers("100ms").election_max, Timers::default().election_max);
        assert_eq!(timers("300 ms").election_max, Timers::default().election_max * 2);
        for (args, problem) in [
            (far("401ms"), "must be 1ms to 400ms"),
            (far("300"), "must be 1ms to 400ms"),
            (
                RunArgs { lease_reads: Some("true".to_owned()), ..far("300ms") },
                "does not go together with lease_reads",
            ),
        ] {
            let error = load(args).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn the_examples_in_the_manual_work() {
        let manual = include_str!("../../../settings.md");
        let block = |language: &str| {
            let begin = manual.split(&format!("```{language}\n")).nth(1).unwrap();
            begin.split("```").next().unwrap()
        };
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("key");
        key_file::write(&key, &SharedKey::new([3; 32])).unwrap();
        let key_file = Some(key.display().to_string());

        let (_file, config) = file(block("toml"));
        let loaded = load(RunArgs { config, key_file, ..RunArgs::default() }).unwrap();
        assert_eq!((loaded.server.node.id, loaded.server.node.members.len()), (1, 3));
        assert_eq!(loaded.log.text, "info,raft_node=debug,openraft=error,sled=warn");
    }

    #[test]
    fn too_many_members_are_an_error() {
        let many: Vec<String> =
            (1..=values::MEMBERS_MAX + 1).map(|id| format!("{id}=host{id}:7301")).collect();
        assert!(
            values::members(&many.join(","))
                .unwrap_err()
                .to_string()
                .contains("has 16 members, at most 15 are allowed")
        );
    }
}
