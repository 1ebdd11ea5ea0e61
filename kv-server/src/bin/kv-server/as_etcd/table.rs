//! All flags of etcd 3.4 to 3.6, and what each means here. docs/reference/etcd-flags.md is generated from it.

use self::Treatment::{Ignored, PeerTls, Refused, Setting, Used};

/// Flags that are treated alike.
pub(super) struct Row {
    /// Names, separated by spaces. `!` marks a switch, and `+` a flag that also exists with `experimental-`
    /// before its name.
    flags: &'static str,
    pub(super) treatment: Treatment,
    /// Explanation for the manual. For a refused flag, it is also the end of the error.
    pub(super) note: &'static str,
}

/// Effect of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    /// It becomes this setting of `kv-server run`.
    Setting(&'static str),
    /// It has an effect for which `kv-server run` has no setting.
    Used,
    /// As `Used`, and it asks for protected traffic between members.
    PeerTls,
    /// It has no effect, and is named in the log.
    Ignored,
    /// It prevents the start, unless it is empty, false, or has this default of etcd.
    Refused(&'static str),
}

/// One flag.
#[derive(Clone, Copy)]
pub(super) struct Flag {
    /// Name without `experimental-`, if the flag has both forms.
    pub(super) name: &'static str,
    /// True if the flag takes a value only after `=`.
    pub(super) is_switch: bool,
    has_experimental_form: bool,
    pub(super) row: &'static Row,
}

const fn row(flags: &'static str, treatment: Treatment, note: &'static str) -> Row {
    Row { flags, treatment, note }
}

#[rustfmt::skip]
static TABLE: &[Row] = &[
    row("name", Setting("name"), "`default` if it is not set"),
    row("data-dir", Setting("data"), "`NAME.etcd` if it is not set. The data of etcd in it is taken over"),
    row("listen-client-urls listen-client-http-urls", Setting("http"),
        "each address serves gRPC and HTTP. `http://`, `https://`, `unix://` and `unixs://` may be mixed"),
    row("advertise-client-urls", Setting("http_advertise"), "the addresses to listen on if it is not set"),
    row("listen-metrics-urls", Setting("http_metrics"), "with `https://`, the certificates are those for clients"),
    row("listen-peer-urls", Setting("listen"), "one port, for UDP and TCP. Of several URLs, the advertised one counts"),
    row("initial-advertise-peer-urls", Setting("peer_advertise"),
        "members reach each other at the first URL. If no flag names one, a member with data keeps its URLs"),
    row("initial-cluster", Setting("members"), "the same on all members of a new cluster"),
    row("initial-cluster-state", Setting("join"), "with `existing`, an empty node waits for `etcdctl member add`"),
    row("initial-cluster-token", Setting("cluster_token"), "the same on all founders. A new token makes a new cluster"),
    row("cert-file", Setting("http_tls_cert"), "read again when it changes"),
    row("key-file", Setting("http_tls_key"), "as in etcd, other users may be able to read it"),
    row("trusted-ca-file", Setting("http_client_ca"), "clients of `https://` addresses need a certificate"),
    row("max-txn-ops", Setting("max_txn_ops"), "more than 10000 is refused"),
    row("max-request-bytes", Setting("max_request_bytes"), "more than 10 MiB is refused"),
    row("auto-compaction-retention auto-compaction-mode", Setting("history_age"),
        "in the mode `periodic`, from 1 minute to 400 days. The mode `revision` has no effect"),
    row("watch-progress-notify-interval+", Setting("http_progress_interval"), "from 100 ms to 24 hours"),
    row("log-level debug!", Setting("log"), "`panic` and `fatal` count as `error`"),
    row("log-format", Setting("log_format"), "`json` or `console`. Without the flag, the log is text"),
    row("force-new-cluster!", Used, "drops the other members only if they are no quorum, and only once"),
    row("wal-dir", Used, "only to read the log of etcd for a takeover"),
    row("election-timeout", Used, "a leader may be silent for this long. Without the flag, that is 350 ms"),
    row("quota-backend-bytes", Used, "counts keys and values, without their history. Without the flag, there is no quota"),
    row("auth-token", Used, "with `jwt`, a token ends after its `ttl`. It is opaque, and the keys are not read"),
    row("auth-token-ttl", Used, "seconds without use after which a token ends. Without the flag, that is a day"),
    row("auto-tls!", Used, "makes a certificate in `fixtures/client` of the data directory"),
    row("client-crl-file client-cert-allowed-hostname client-cert-allowed-cn", Used,
        "need `--trusted-ca-file`. The list is read again when it changes. etcd has the last one only in its YAML file"),
    row("client-cert-auth!", Used, "the common name of a client's certificate is its user. Needs `--trusted-ca-file`"),
    row("tls-min-version tls-max-version", Used, "`TLS1.2` or `TLS1.3`"),
    row("cipher-suites", Used, "of those for TLS 1.2, the ones with ECDHE and AES-GCM or ChaCha20 exist here"),
    row("host-whitelist", Used,
        "IP addresses and private names are always allowed. If it is not set, a node on loopback allows no others"),
    row("log-outputs log-output", Used, "`stderr`, `stdout` and files. `default` and `systemd/journal` are `stderr`"),
    row("config-file", Used, "as in etcd, other flags and variables then have no effect"),
    row("version!", Used, "prints the version of etcd whose API is served"),
    row("peer-key-file peer-cert-file peer-client-key-file peer-client-cert-file peer-trusted-ca-file \
         peer-client-cert-auth! peer-auto-tls! peer-crl-file peer-cert-allowed-cn peer-cert-allowed-hostname", PeerTls,
        "members get each other's keys over TLS. The files are read again when they change"),
    row("peer-skip-client-san-verification!+", Used, "a peer certificate need not be made for the address from which it connects"),
    row("client-cert-file client-key-file self-signed-cert-validity", Ignored,
        "the node is no client of itself, and the certificates that it makes do not expire"),
    row("heartbeat-interval initial-election-tick-advance! pre-vote! raft-read-timeout raft-write-timeout", Ignored,
        "nodes measure their round trips"),
    row("strict-reconfig-check! max-learners", Ignored,
        "changes of members are always checked, and there may be several learners"),
    row("max-wals max-snapshots snapshot-count snapshot-catchup-entries+ backend-batch-interval \
         backend-batch-limit backend-bbolt-freelist-type+ bootstrap-defrag-threshold-megabytes+ \
         compaction-batch-limit+ compaction-sleep-interval+ memory-mlock!+ experimental-stop-grpc-service-on-defrag! \
         experimental-txn-mode-write-with-shared-buffer! unsafe-no-fsync!", Ignored,
        "they tune etcd's storage. Here, all data is in the data directory, and every write is synced"),
    row("experimental-initial-corrupt-check! corrupt-check-time+ experimental-compact-hash-check-enabled! \
         compact-hash-check-time+ experimental-enable-lease-checkpoint! experimental-enable-lease-checkpoint-persist! \
         feature-gates", Ignored, "members always compare their data, and leases keep their time in an election"),
    row("grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout max-concurrent-streams \
         socket-reuse-port! socket-reuse-address! enable-grpc-gateway!", Ignored,
        "the port has limits of its own, and always serves JSON"),
    row("cors", Ignored, "web pages of other origins are always refused"),
    row("bcrypt-cost", Ignored, "passwords are hashed with argon2id"),
    row("enable-v2! v2-deprecation", Ignored, "as in etcd 3.6, there is no API v2"),
    row("logger log-package-levels enable-log-rotation! log-rotation-config-json warning-apply-duration+ \
         warning-unary-request-duration+", Ignored, "rotate a file with logrotate's `copytruncate`"),
    row("metrics enable-pprof! enable-distributed-tracing!+ distributed-tracing-address+ \
         distributed-tracing-service-name+ distributed-tracing-instance-id+ distributed-tracing-sampling-rate+", Ignored,
        "all metrics are always exported. There are no profiles or traces"),
    row("downgrade-check-time+ next-cluster-version-compatible!", Ignored, "there are no downgrades to other versions of etcd"),
    row("discovery-fallback discovery-proxy discovery-srv-name discovery-dial-timeout discovery-request-timeout \
         discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport! \
         discovery-insecure-skip-tls-verify! discovery-cert discovery-key discovery-cacert discovery-user \
         discovery-password proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout \
         proxy-read-timeout", Ignored, "details of discovery and the proxy"),
    row("cluster-active-size! cluster-remove-delay! cluster-sync-interval! config! force! max-result-buffer! \
         max-retry-attempts! peer-heartbeat-interval! peer-election-timeout! retry-interval! snapshot! v! vv! \
         test.coverprofile! test.outputdir!", Ignored, "etcd ignores them too"),
    row("discovery discovery-srv discovery-endpoints discovery-token", Refused(""),
        "there is no discovery, so list the members in `--initial-cluster`"),
    row("proxy", Refused("off"), "there is no proxy, and any member takes any request"),
    row("experimental-enable-v2v3", Refused(""), "there is no API v2"),
];

const EXPERIMENTAL: &str = "experimental-";

impl Row {
    fn flags(&'static self) -> impl Iterator<Item = Flag> {
        self.flags.split_whitespace().map(move |word| Flag {
            name: word.trim_end_matches(['!', '+']),
            is_switch: word.contains('!'),
            has_experimental_form: word.contains('+'),
            row: self,
        })
    }

    /// Returns the flags as they are typed.
    fn names(&'static self) -> Vec<String> {
        let name = |flag: Flag| match flag.has_experimental_form {
            true => format!("--[{EXPERIMENTAL}]{}", flag.name),
            false => format!("--{}", flag.name),
        };
        self.flags().map(name).collect()
    }

    fn effect(&self) -> String {
        match self.treatment {
            Setting(setting) => format!("`{setting}`"),
            Used | PeerTls => "used".to_owned(),
            Ignored => "no effect".to_owned(),
            Refused("") => "refused".to_owned(),
            Refused(default) => format!("refused, except `{default}`"),
        }
    }
}

pub(super) fn flags() -> impl Iterator<Item = Flag> {
    TABLE.iter().flat_map(Row::flags)
}

/// Returns the flag with this name, which has no dashes before it.
pub(super) fn find(name: &str) -> Option<Flag> {
    let plain = name.strip_prefix(EXPERIMENTAL);
    flags().find(|flag| flag.name == name || flag.has_experimental_form && Some(flag.name) == plain)
}

/// Returns the output of `etcd --help`.
pub(super) fn help() -> String {
    let mut text = "Usage: etcd [FLAG]..\n\n\
        This is kv-server. It runs one node with the flags of etcd 3.4 to 3.6, its ETCD_* variables, or its YAML\n\
        file. Each flag is shown with the setting of `kv-server run` that it becomes, or with its effect.\n"
        .to_owned();
    for row in TABLE {
        text += &format!("\n  {}\n      {}: {}\n", row.names().join("\n  "), row.effect(), row.note);
    }
    text
}

/// Returns the table for the manual.
#[cfg(test)]
pub(crate) fn markdown() -> String {
    let mut text = "| flag | here | note |\n| --- | --- | --- |\n".to_owned();
    for row in TABLE {
        text += &format!("| `{}` | {} | {} |\n", row.names().join("`, `"), row.effect(), row.note);
    }
    text
}
