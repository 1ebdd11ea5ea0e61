//! From etcd's flags to the configuration of a node.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use kv_client::shell;
use raft_node::{disk, offline};
use tracing_subscriber::filter::LevelFilter;

use super::given::{Given, Variables};
use super::peers::Peers;
use super::{clients, key};
use crate::config::settings::{ConfigError, Label, Setting};
use crate::config::typed::NodeSettings;
use crate::config::{RunArgs, RunConfig, log, values};
use crate::etcd_member::EtcdMember;
use crate::exit::Exit;
use crate::output::{self, Stream};
use crate::run::Launch;
use crate::{data_folder, etcd_folder};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Node that etcd's flags describe.
pub(super) struct Plan {
    pub(super) config: RunConfig,
    pub(super) launch: Launch,
    /// Flags, variables and keys that have no effect.
    pub(super) unused: Vec<String>,
}

impl Plan {
    /// Translates the flags. Settings that they leave open may be set by `KV_*` variables. Creates the key file of a
    /// new member that is alone.
    pub(super) fn new(given: &Given, variables: &Variables) -> Result<Self, Exit> {
        let name = given.text("name").unwrap_or("default");
        let data = given.text("data-dir").map_or_else(|| format!("{name}.etcd"), str::to_owned);
        let folder = Path::new(&data);
        etcd_folder::refuse_with(folder, IMPORT)?;
        let starts_empty = data_folder::check(folder, None)?.is_some();
        let stored = stored_id(folder).filter(|_| !starts_empty);
        let peers = Peers::new(given, name, stored)?;

        let mut idle = Vec::new();
        let token = given.text("initial-cluster-token").map(str::to_owned);
        let mut settings = NodeSettings {
            name: given.setting("name", Some(name.to_owned())),
            data: given.setting("data-dir", Some(folder.to_owned())),
            cluster_token: given.setting("initial-cluster-token", token),
            max_txn_ops: limit(given, "max-txn-ops")?,
            max_request_bytes: limit(given, "max-request-bytes")?,
            history_age: history_age(given, &mut idle)?,
            http_progress_interval: progress_interval(given)?,
            log: given.setting("log-level", log_level(given)?.map(log::of_level)),
            ..NodeSettings::default()
        };
        peers.translate(given, &mut settings);
        let home = variables.get("HOME").map(String::as_str);
        let rules = clients::translate(given, home, &mut settings, &mut idle)?;

        // A TOML file would be a fourth source of settings.
        let variable = |name: &str| variables.get(name).filter(|_| name != "KV_CONFIG").cloned();
        if variable("KV_KEY_FILE").is_none_or(|file| file.trim().is_empty()) {
            match key::find(given, &peers, folder, stored.is_none())? {
                Some(file) => {
                    let label = Label::new("key_file").with_text(&file.display().to_string(), None);
                    settings.key_file = Setting::new(Some(file), label);
                }
                None => {
                    settings.insecure = given.setting("listen-peer-urls", Some(true));
                    // Calls of clients on the peer port would bypass users and client certificates.
                    settings.members_only = given.setting("listen-peer-urls", Some(true));
                }
            }
        }

        let mut config = RunConfig::new(&settings.fill(RunArgs::default(), &variable)?)?;
        if let Some(http) = &mut config.http {
            rules.apply(http.port_mut());
        }

        let urls: Vec<String> = peers.advertised.iter().map(|url| url.reachable().to_string()).collect();
        let urls = if config.is_address_guessed { "PEER_URL".to_owned() } else { urls.join(",") };
        let adding = format!("etcdctl member add {} --peer-urls {}", shell::quote(name), shell::quote(&urls));
        let launch = Launch { etcd: Some(EtcdMember { adding }), reserved: peers.reserved };
        Ok(Self { config, launch, unused: given.unused(&idle) })
    }
}

/// Returns the number that the node had at its first start, or `None` if the folder is new.
fn stored_id(folder: &Path) -> Option<u64> {
    // A folder whose identity cannot be read is not new. Any number will do, because the start fails with the reason.
    offline::configured_id(&*disk::real::files(&folder.join("files"))).unwrap_or(Some(1))
}

/// Advice for a data folder of etcd.
const IMPORT: &str = "it has the data of etcd, which must be imported: run etcd, type `etcdctl snapshot save FILE`, \
                      stop etcd, move its folder away, and type `kv-server restore FILE --id 1 --members \
                      1=PEER_HOST:PEER_PORT --data FOLDER` (see FROM-ETCD.md)";

/// Returns a limit of requests, which is not set if it is 0.
fn limit(given: &Given, flag: &str) -> Result<Setting<u64>, ConfigError> {
    let limit = given.parsed(flag, values::number)?;
    Ok(given.setting(flag, limit.filter(|limit| *limit > 0)))
}

fn history_age(given: &Given, idle: &mut Vec<&'static str>) -> Result<Setting<Duration>, ConfigError> {
    const MODE: &str = "auto-compaction-mode";
    const RETENTION: &str = "auto-compaction-retention";
    match given.text(MODE) {
        None | Some("periodic") => {}
        // The history is limited by its size and age, and not by a number of revisions.
        Some("revision") => {
            idle.extend([MODE, RETENTION]);
            return Ok(Setting::default());
        }
        Some(_) => return Err(given.error(MODE, "must be periodic or revision")),
    }
    let age = given.parsed(RETENTION, |text| {
        text.parse::<u32>().map(|hours| HOUR * hours).or_else(|_| duration(text))
    })?;
    Ok(given.setting(RETENTION, age.filter(|age| !age.is_zero()).map(|age| age.clamp(MINUTE, DAY * 400))))
}

fn progress_interval(given: &Given) -> Result<Setting<Duration>, ConfigError> {
    const FLAG: &str = "watch-progress-notify-interval";
    let interval = given.parsed(FLAG, duration)?.filter(|time| !time.is_zero());
    Ok(given.setting(FLAG, interval.map(|time| time.clamp(Duration::from_millis(100), DAY))))
}

/// Parses a duration of Go, such as `1h30m` or `0.5s`. A YAML file has a number of nanoseconds instead.
fn duration(text: &str) -> anyhow::Result<Duration> {
    const PROBLEM: &str = "must be a duration, as in 30s or 1h30m";
    if let Ok(nanoseconds) = text.parse() {
        return Ok(Duration::from_nanos(nanoseconds));
    }
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut seconds = 0.0;
    let mut rest = text;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|it| !is_numeric(it)).context(PROBLEM)?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit_in_seconds = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3_600.0,
            _ => bail!(PROBLEM),
        };
        seconds += number.parse::<f64>().ok().context(PROBLEM)? * unit_in_seconds;
        rest = tail;
    }
    Duration::try_from_secs_f64(seconds).ok().context(PROBLEM)
}

fn log_level(given: &Given) -> Result<Option<LevelFilter>, ConfigError> {
    if given.is_on("debug")? {
        return Ok(Some(LevelFilter::DEBUG));
    }
    given.parsed("log-level", |text| match text.to_ascii_lowercase().as_str() {
        "debug" => Ok(LevelFilter::DEBUG),
        "info" => Ok(LevelFilter::INFO),
        "warn" => Ok(LevelFilter::WARN),
        "error" | "dpanic" | "panic" | "fatal" => Ok(LevelFilter::ERROR),
        _ => bail!("must be debug, info, warn, error, panic or fatal"),
    })
}

/// Opens the destinations of the log. Returns none if there is only standard error.
pub(super) fn log_outputs(given: &Given) -> Result<Vec<Stream>, ConfigError> {
    let flag = given.either("log-outputs", "log-output");
    let mut names = given.list(flag);
    for name in &mut names {
        // Under systemd, standard error goes to the journal.
        if matches!(*name, "default" | "systemd/journal") {
            *name = "stderr";
        }
    }
    names.sort_unstable();
    names.dedup();
    if names == ["stderr"] {
        return Ok(Vec::new());
    }
    let open = |name: &str| match name {
        "stderr" => Ok(output::stream(&io::stderr())),
        "stdout" => Ok(output::stream(&io::stdout())),
        file => match OpenOptions::new().append(true).create(true).mode(0o640).open(file) {
            Ok(file) => Ok(Box::new(file) as Stream),
            Err(error) => Err(given.error(flag, &format!("has `{file}`, which cannot be opened: {error}"))),
        },
    };
    names.into_iter().map(open).collect()
}
