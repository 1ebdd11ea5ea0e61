//! Typed settings of a node, whatever their source. [`super::RunConfig::new`] validates them.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use kv_backup::Keep;
use rpc_core::security::SharedKey;

use super::log::LogFormat;
use super::settings::{ConfigError, Setting, Settings};
use super::urls::{self, ClientUrl, ListenUrl};
use super::values::{self, HttpInsecure, Location, MemberList, boolean};
use super::{RunArgs, log, memory, threads};

/// Declares each setting with its type and the parser of its text. `in` names the group of [`RunArgs`] that has its
/// flag, and parsers know the parser of paths as `$path`.
macro_rules! settings {
    (|$path:ident| $($name:ident $(in $group:ident)?: $type:ty = $parse:expr,)*) => {
        /// Names of the settings. Each one is also a flag and an environment variable.
        pub(crate) const NAMES: &[&str] = &[$(stringify!($name)),*];

        /// Settings of a node before their validation. [`RunArgs`] describes them.
        #[derive(Default)]
        pub(crate) struct NodeSettings {
            $(pub(crate) $name: Setting<$type>,)*
            pub(crate) rebuild: bool,
            pub(crate) supervised: bool,
            #[cfg(feature = "http")]
            pub(crate) etcd_port: super::etcd_port::EtcdPort,
            /// Key that only this process has. It takes the place of a key file if members get each other's keys over TLS.
            pub(crate) private_key: Option<SharedKey>,
            /// Time for which a follower waits for a silent leader, at least.
            pub(crate) election_timeout: Option<Duration>,
            /// This node's address in `members` is only a default.
            pub(crate) is_address_guessed: bool,
        }

        impl NodeSettings {
            /// Parses the settings that are not set yet from flags, variables and the file. `environment` returns
            /// the value of a variable, with [`char::REPLACEMENT_CHARACTER`] in the place of what is not UTF-8.
            pub(crate) fn fill(
                mut self,
                mut args: RunArgs,
                environment: &dyn Fn(&str) -> Option<String>,
            ) -> Result<Self, ConfigError> {
                self.rebuild |= args.rebuild;
                self.supervised |= args.supervised;

                let file = args.config.take();
                let mut flags = args.into_flags();
                $(if self.$name.is_set() {
                    flags.retain(|(name, _)| *name != stringify!($name));
                })*
                let texts = Settings::collect(file, flags, environment)?;

                let home = environment("HOME");
                let $path = |text: &str| values::path_of(text, home.as_deref());
                $(if !self.$name.is_set() {
                    self.$name = texts.parse(stringify!($name), $parse);
                })*
                Ok(self)
            }
        }

        impl RunArgs {
            /// Returns all settings by their names, with the text of those that are given as flags.
            pub(super) fn into_flags(self) -> Vec<(&'static str, Option<String>)> {
                vec![$((stringify!($name), self$(.$group)?.$name)),*]
            }
        }
    };
}

settings! {
    |path|
    id: u64 = values::own_id,
    members: MemberList = MemberList::parse,
    size: u64 = values::cluster_size,
    cluster_token: String = values::text,
    name: String = values::text,
    peer_advertise: Vec<String> = |text| urls::list(text, values::text),
    listen: SocketAddr = |text| values::socket_address(text, "0.0.0.0:7301"),
    data: PathBuf = path,
    evidence_dir: PathBuf = path,
    join: bool = boolean,
    lease_reads: bool = boolean,
    round_trip: Duration = values::round_trip,
    no_udp_batching: bool = boolean,
    enable_faults: bool = boolean,
    key_file: PathBuf = path,
    insecure: bool = boolean,
    members_only: bool = boolean,
    log: String = log::parse,
    log_format: LogFormat = LogFormat::parse,
    replace_lost: bool = boolean,
    allow_etcd_rollback: bool = boolean,
    memory: u64 = memory::parse,
    threads: NonZeroUsize = threads::parse,
    history_size: u64 = values::size,
    history_age: Duration = values::age,
    quota_file: PathBuf = path,
    slow_request: Duration = values::duration,
    scrub_interval: Duration = values::duration,
    format_level_max: u8 = values::format_level,
    http: Vec<ListenUrl> = |text| ListenUrl::parse_list(text, "127.0.0.1:2379"),
    http_advertise: Vec<ClientUrl> = |text| urls::list(text, ClientUrl::parse),
    http_metrics: Vec<ListenUrl> = |text| ListenUrl::parse_list(text, "0.0.0.0:2381"),
    http_token_file: PathBuf = path,
    http_tls_cert: PathBuf = path,
    http_tls_key: PathBuf = path,
    http_client_ca: PathBuf = path,
    http_insecure: HttpInsecure = HttpInsecure::parse,
    http_split_horizon: bool = boolean,
    strict_auth: bool = boolean,
    http_progress_interval: Duration = values::duration,
    max_txn_ops: u64 = values::number,
    max_request_bytes: u64 = values::size,
    audit_file: PathBuf = path,
    backup_every: Duration = values::interval,
    backup_full_every: Duration = values::interval,
    backup_keep: Keep = values::keep,
    backup_to in backup: Location = |text| Location::parse(text, path),
    backup_key_file in backup: PathBuf = path,
    backup_credentials_file in backup: PathBuf = path,
}
