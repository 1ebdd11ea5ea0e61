//! From etcd's flags to the configuration of a node.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::bail;
use kv_client::shell;
use kv_http::Tls;
use kv_server_cluster::data_dir;
use kv_server_cluster::data_dir::names::WAL;
use kv_server_cluster::data_dir::real::Directory;
use kv_server_cluster::data_dir::{DataDir, EtcdMembership, Orders, Step};
use tracing_subscriber::filter::LevelFilter;

use super::given::{Given, Variables};
use super::peers::{self, Peers};
use super::protection::{self, Protection};
use super::takeover::source::Takeover;
use super::{clients, self_signed, tuning};
use crate::config::log::LogFormat;
use crate::config::settings::ConfigError;
use crate::config::typed::NodeSettings;
use crate::config::{RunArgs, RunConfig, log, misspelt};
use crate::node::data_folder;
use crate::node::etcd_member::EtcdMember;
use crate::node::run::{self, Launch};
use crate::process::exit::Exit;
use crate::process::output::{self, Stream};
use crate::process::owner;

/// Node that etcd's flags describe.
pub(super) struct Plan {
    pub(super) config: RunConfig,
    pub(super) launch: Launch,
    /// Flags, variables and keys that have no effect.
    pub(super) unused: Vec<String>,
    /// Sentences for the log.
    pub(super) warnings: Vec<String>,
    /// Decision about the data folder.
    pub(super) folder: data_dir::Plan,
    /// Set for [`Step::TakeOver`].
    pub(super) takeover: Option<Takeover>,
    pub(super) files: FolderFiles,
}

/// Files that a start keeps in the data folder. The node runs without them too, as it must on a full disk.
pub(super) struct FolderFiles {
    takes_plain: bool,
    self_signed: Option<Tls>,
}

impl Plan {
    /// Translates the flags. Settings that they leave open may be set by `KV_*` variables. Once all are known to be valid,
    /// creates the key file of a new member that is alone.
    pub(super) fn new(given: &Given, variables: &Variables) -> Result<Self, Exit> {
        let name = given.text("name").unwrap_or("default");
        let data =
            PathBuf::from(given.text("data-dir").map_or_else(|| format!("{name}.etcd"), str::to_owned));
        owner::act_for_with_all_rights(&data)?;
        let wal = given.text("wal-dir").map_or_else(|| data.join(WAL), PathBuf::from);
        let orders = Orders {
            is_etcd: true,
            is_joining: peers::is_told_to_join(given)?,
            rebuild: false,
            force: run::force(given.is_on("force-new-cluster")?),
        };
        let folder = DataDir::new(Directory { path: data.clone(), wal: wal.clone() });
        let folder = folder.plan(orders, &output::tell).map_err(|error| data_folder::failed(&data, error))?;
        let listed = peers::listed_urls(given)?;
        let takeover =
            (folder.step == Step::TakeOver).then(|| Takeover::open(&data, &wal, &listed)).transpose()?;
        let membership =
            takeover.as_ref().map(Takeover::membership).or_else(|| folder.inherited_membership()).cloned();
        let peers = Peers::new(given, name, folder.stored_id(), membership.as_ref())?;

        // A TOML file would be a fourth source of settings.
        let variable = |name: &str| variables.get(name).filter(|_| name != "KV_CONFIG").cloned();
        let has_named_key = variable("KV_KEY_FILE").is_some_and(|file| !file.trim().is_empty());
        let mut protection = Protection::new(given, &peers, &data, has_named_key)?;
        let mut idle = Vec::new();
        let mut settings = own_settings(given, name, &data, &mut idle)?;
        peers.translate(given, &mut settings);
        protection.translate(given, &mut settings)?;
        let home = variables.get("HOME").map(String::as_str);
        let rules = clients::translate(given, home, &data, &mut settings, &mut idle)?;
        let token_ttl = tuning::token_ttl(given)?;
        let quota = tuning::quota(given)?;

        let mut settings = settings.fill(RunArgs::default(), &variable)?;
        let set = variables.iter().filter(|(_, value)| !value.trim().is_empty());
        misspelt::check(&settings, set.map(|(name, _)| name.clone()))?;
        let mut config = RunConfig::new(&settings)?;
        if protection.make_key(given, &data, &mut settings)? {
            config = RunConfig::new(&settings)?;
        }
        if let Some(http) = &mut config.http {
            rules.apply(http.port_mut());
        }
        let clients = config.http.as_mut().and_then(|http| http.port_mut().client_authorities.as_deref());
        protection.warn_of_exposure(clients)?;
        let mut warnings = std::mem::take(&mut protection.warnings);
        if config.server.node.lease_reads && settings.election_timeout.is_some() {
            config.server.node.lease_reads = false;
            warnings.push(
                "KV_LEASE_READS has no effect, because --election-timeout may differ between members"
                    .to_owned(),
            );
        }

        let files = FolderFiles {
            takes_plain: protection.takes_plain(),
            self_signed: settings.etcd_port.self_signed,
        };
        let launch = Launch {
            etcd: Some(member(name, &peers, &config, membership.as_ref())),
            peer_port: Some(protection.into_port(&peers)),
            reserved: peers.reserved,
            token_ttl,
            quota,
            after_start: None,
        };
        Ok(Self { config, launch, unused: given.unused(&idle), warnings, folder, takeover, files })
    }
}

impl FolderFiles {
    pub(super) fn write(&self, data: &Path) {
        let write = || {
            protection::mark(data, self.takes_plain)?;
            self.self_signed.as_ref().map_or(Ok(()), |tls| self_signed::keep(data, tls))
        };
        if let Err(error) = write() {
            tracing::warn!(%error, "the data directory does not keep the settings of TLS");
        }
    }
}

/// Returns the settings that concern neither the members nor the ports.
fn own_settings(
    given: &Given,
    name: &str,
    data: &Path,
    idle: &mut Vec<&'static str>,
) -> Result<NodeSettings, ConfigError> {
    let token = given.text("initial-cluster-token").map(str::to_owned);
    Ok(NodeSettings {
        name: given.setting("name", Some(name.to_owned())),
        data: given.setting("data-dir", Some(data.to_owned())),
        cluster_token: given.setting("initial-cluster-token", token),
        max_txn_ops: tuning::limit(given, "max-txn-ops")?,
        max_request_bytes: tuning::limit(given, "max-request-bytes")?,
        history_age: tuning::history_age(given, idle)?,
        http_progress_interval: tuning::progress_interval(given)?,
        election_timeout: tuning::election_timeout(given)?,
        log: given.setting("log-level", log_level(given)?.map(log::of_level)),
        log_format: given.setting("log-format", given.parsed("log-format", log_format)?),
        ..NodeSettings::default()
    })
}

fn member(name: &str, peers: &Peers, config: &RunConfig, membership: Option<&EtcdMembership>) -> EtcdMember {
    let urls: Vec<String> = peers.advertised.iter().map(|url| url.reachable().to_string()).collect();
    let urls = if config.is_address_guessed { "PEER_URL".to_owned() } else { urls.join(",") };
    let role =
        if membership.is_some_and(|membership| membership.number.is_none()) { " --learner" } else { "" };
    EtcdMember {
        adding: format!(
            "etcdctl member add {}{role} --peer-urls {}",
            shell::quote(name),
            shell::quote(&urls)
        ),
    }
}

fn log_format(text: &str) -> anyhow::Result<LogFormat> {
    match text {
        "json" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Text),
        _ => bail!("must be json or console"),
    }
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
            Err(error) => Err(given.error(flag, &format!("has a file that cannot be opened: {error}"))),
        },
    };
    names.into_iter().map(open).collect()
}
