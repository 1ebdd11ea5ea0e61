//! From command lines, variables and files to the configuration of a node.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use super::given::{self, Given, Request, Variables};
use super::peers::Peers;
use super::plan::Plan;
use super::table;
use crate::config::typed::NodeSettings;
use crate::config::{RunArgs, RunConfig};

const TLS: &str = "--listen-client-urls https://127.0.0.1:2379 --cert-file DIR/crt --key-file DIR/key";
const THREE: &str = "--initial-cluster c=http://c:2380,a=http://a:2380,b=http://b:2380";

/// Folder with a certificate, its key and an authority, which all users can read.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        folder.write("crt", include_str!("../../../../http/src/tests/localhost.pem"));
        folder.write("key", include_str!("../../../../http/src/tests/localhost.key"));
        folder.write("ca", include_str!("../../../../http/src/tests/authority.pem"));
        folder
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns the text with the path of this folder in the place of `DIR`.
    fn fill(&self, text: &str) -> String {
        text.replace("DIR/", &format!("{}/", self.path().display()))
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path().join(name);
        fs::write(&path, self.fill(text)).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    }

    /// Translates a line as a shell takes it: variables, then flags.
    fn plan(&self, line: &str) -> Result<Plan, String> {
        let (given, variables) = read(&self.fill(line))?;
        Plan::new(&given, &variables).map_err(|exit| exit.to_string())
    }

    fn port(&self, line: &str) -> kv_http::Config {
        self.plan(line).unwrap().config.http.unwrap().port_mut().clone()
    }
}

fn read(line: &str) -> Result<(Given, Variables), String> {
    let mut words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let count = words.iter().take_while(|word| word.starts_with(char::is_uppercase)).count();
    let pair = |word: String| word.split_once('=').map(|(name, text)| (name.to_owned(), text.to_owned()));
    let variables = words.drain(..count).filter_map(pair).collect();
    match given::read(&words, &variables).map_err(|error| error.to_string())? {
        Request::Run(given) => Ok((given, variables)),
        Request::Help => Err("help".to_owned()),
        Request::Version => Err("version".to_owned()),
    }
}

fn addresses(port: &kv_http::Config) -> Vec<String> {
    port.addresses.iter().map(|address| format!("{:?} {}", address.access, address.socket)).collect()
}

fn members(peers: &Peers) -> String {
    peers.members.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(",")
}

#[test]
fn each_flag_is_in_the_table_once() {
    for flag in table::flags() {
        assert_eq!(table::flags().filter(|other| other.name == flag.name).count(), 1, "{}", flag.name);
    }
}

#[test]
fn flags_have_the_syntax_of_go() {
    for line in [
        "--name a",
        "-name a",
        "--name=a",
        "-name=a",
        "--name b --name a --",
        "--pre-vote --name a",
        "ETCD_NAME=a",
    ] {
        assert_eq!(read(line).unwrap().0.text("name"), Some("a"), "{line}");
    }
    assert_eq!(read("--name --debug").unwrap().0.text("name"), Some("--debug"));
    for (line, is_on) in
        [("--debug", true), ("-debug=T", true), ("--debug=0", false), ("ETCD_DEBUG=True", true)]
    {
        assert_eq!(read(line).unwrap().0.is_on("debug"), Ok(is_on), "{line}");
    }
    for (line, request) in [("-h", "help"), ("--name a --help", "help"), ("--proxy on -version", "version")] {
        assert_eq!(read(line).err().unwrap(), request);
    }
}

#[test]
fn without_flags_a_node_is_alone_on_the_ports_of_etcd() {
    let folder = Folder::new();
    let Plan { config, unused, .. } = folder.plan("").unwrap();
    assert_eq!(config.data, Path::new("default.etcd"));
    assert_eq!(config.listen.to_string(), "127.0.0.1:2380");
    assert_eq!(config.server.node.members, [(1, "localhost:2380".to_owned())]);
    assert!(unused.is_empty() && !config.server.node.joining && config.key_file.is_none());
    let port = folder.port("");
    assert_eq!(addresses(&port), ["Plain 127.0.0.1:2379"]);
    assert_eq!(port.url.as_deref(), Some("http://localhost:2379"));
    assert!(!port.hosts.contains(&"*".to_owned()));
}

#[test]
fn addresses_and_limits_reach_the_port() {
    let folder = Folder::new();
    let port = folder.port(&format!(
        "{TLS} --listen-client-urls https://0.0.0.0:1,http://localhost:2,http://127.0.0.1:2 \
         --listen-client-http-urls http://[::1]:3 --listen-metrics-urls http://127.0.0.1:4 \
         --advertise-client-urls https://0.0.0.0:1 --max-txn-ops 500 --max-request-bytes 2000000 \
         --experimental-watch-progress-notify-interval 1m0.5s --trusted-ca-file DIR/ca --tls-max-version TLS1.2 \
         --cipher-suites TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"
    ));
    let has_ipv6 = std::net::UdpSocket::bind("[::]:0").is_ok();
    let any = format!("Tls {}:1", if has_ipv6 { "[::]" } else { "0.0.0.0" });
    assert_eq!(
        addresses(&port),
        [any.as_str(), "Plain 127.0.0.1:2", "Plain [::1]:3", "Monitoring 127.0.0.1:4"]
    );
    assert_eq!(port.url.as_deref(), Some("https://127.0.0.1:1"));
    assert_eq!((port.max_txn_ops, port.max_request_bytes), (500, 2_000_000));
    assert_eq!(port.progress_interval, Duration::from_millis(60_500));
    assert!(port.client_authorities.is_some() && port.hosts.contains(&"*".to_owned()));
    assert!(
        port.tls_rules.has_tls_1_2 && !port.tls_rules.has_tls_1_3 && !port.tls_rules.has_certificate_users
    );
}

#[test]
fn the_retention_of_periodic_compaction_is_the_age_of_the_history() {
    for (retention, expected) in
        [("1", "Some(3600000)"), ("1h30m", "Some(5400000)"), ("5s", "Some(60000)"), ("0", "None")]
    {
        let plan = Folder::new().plan(&format!("--auto-compaction-retention {retention}")).unwrap();
        let history = format!("{:?}", plan.config.history);
        assert!(history.contains(&format!("age_ms_max: {expected}")), "{retention}: {history}");
    }
}

#[test]
fn settings_without_effect_are_named_without_their_values() {
    let plan = Folder::new().plan(
        "ETCD_VERSION=3.5.1 ETCD_SERVICE_HOST=x ETCD_AUTO_COMPACTION_MODE=revision ETCD_NAME= ETCD_WAL_DIR= \
         --name a --discovery-password secret --cert-file nowhere --experimental-memory-mlock \
         --force-new-cluster=false --proxy off --auth-token simple --discovery=",
    );
    let expected = "ETCD_AUTO_COMPACTION_MODE --cert-file --discovery-password --experimental-memory-mlock \
                    ETCD_SERVICE_HOST ETCD_VERSION";
    assert_eq!(plan.unwrap().unused.join(" "), expected);
}

#[test]
fn every_mistake_is_one_sentence_that_names_the_flag() {
    let folder = Folder::new();
    for (line, expected) in [
        ("--nmae a", "`--nmae` is not a flag of etcd"),
        ("--name", "`--name` needs a value"),
        ("--client-cert-auth true", "`--client-cert-auth` is followed by a word that is not a flag"),
        ("grpc-proxy start", "`grpc-proxy` is a command of etcd"),
        ("ETCD_NAME=a --name a", "is set twice, by --name and by ETCD_NAME"),
        ("ETCD_ROOT_PASSWORD=x", "`ETCD_ROOT_PASSWORD` would leave the store open"),
        ("--force-new-cluster=yes", "(from --force-new-cluster) must be true or false"),
        ("--discovery-srv example.org", "(from --discovery-srv) is not supported"),
        (&format!("{TLS} --trusted-ca-file DIR/ca --client-crl-file DIR/crt"), "(from --client-crl-file) "),
        (&format!("{TLS} --client-cert-allowed-hostname a"), "needs --trusted-ca-file"),
        ("--election-timeout 1s", "(from --election-timeout) must be a number of milliseconds"),
        ("--quota-backend-bytes 8G", "(from --quota-backend-bytes) must be a number of bytes"),
        ("--auth-token oauth", "(from --auth-token) must be simple, or jwt"),
        ("--auth-token jwt,ttl=soon", "(from --auth-token) has a ttl that must be a duration"),
        ("--log-format xml", "(from --log-format) must be json or console"),
        ("--peer-cert-file DIR/crt", "(from --peer-cert-file) needs --peer-key-file"),
        ("--peer-cert-file DIR/crt --peer-key-file DIR/none", "(from --peer-key-file) "),
        (
            "--peer-cert-file DIR/crt --peer-key-file DIR/key --peer-trusted-ca-file DIR/key",
            "(from --peer-trusted-ca-file) ",
        ),
        ("--auth-token-ttl 1m", "(from --auth-token-ttl) must be"),
        ("--max-request-bytes 10485761", "(from --max-request-bytes) must be 1KiB to 10MiB"),
        ("ETCD_MAX_TXN_OPS=20000", "(from ETCD_MAX_TXN_OPS) must be a number from 1 to 10000"),
        ("--auto-compaction-retention 1d", "(from --auto-compaction-retention) must be a duration"),
        ("--auto-compaction-mode daily", "must be periodic or revision"),
        ("--log-level loud", "(from --log-level) must be debug"),
        ("--listen-client-urls unix://", "a Unix socket without a path"),
        ("--listen-client-urls 127.0.0.1:1", "must begin with http://"),
        ("--listen-client-urls http://node:1", "must have an IP address or localhost"),
        ("--listen-peer-urls ,", "(from --listen-peer-urls) must have at least one URL"),
        ("--advertise-client-urls http://a:1/v3", "must have a host and a port, and no path"),
        ("--listen-client-urls http://127.0.0.1:1,https://localhost:1", "with and without TLS"),
        ("--listen-metrics-urls https://127.0.0.1:1", "`cert-file` is not set"),
        ("--listen-client-urls https://127.0.0.1:1", "`cert-file` is not set"),
        (&format!("{TLS} --key-file DIR/none"), "(from --key-file) cannot be read"),
        (&format!("{TLS} --client-cert-auth"), "(from --client-cert-auth) needs --trusted-ca-file"),
        (&format!("{TLS} --tls-min-version TLS1.3 --tls-max-version TLS1.2"), "is below --tls-min-version"),
        (&format!("{TLS} --tls-max-version TLS1.2 --cipher-suites TLS_RSA_WITH_RC4_128_SHA"), "has no suite"),
        (THREE, "must have this member, whose --name is `default`"),
        (&format!("{THREE} --name a --initial-advertise-peer-urls http://a:1"), "which is http://a:2380"),
        (
            "--name a --initial-cluster a=http://a:2380,b=http://a:2380",
            "(from --initial-cluster) has the address `a:2380` twice",
        ),
        ("--name a --initial-cluster a=http://a:1,b=http://b:1", "set --listen-peer-urls to that port"),
        (
            "--initial-advertise-peer-urls http://a*b:2380",
            "(from --initial-advertise-peer-urls) has an address",
        ),
        ("--name a --initial-cluster a=unix://a:1,b=unix://b:1", "which no Unix socket carries"),
        ("--initial-cluster-state old", "must be new or existing"),
        ("--config-file DIR/none", "`config-file` = `"),
    ] {
        let error = folder.plan(line).err().unwrap_or_else(|| panic!("{line} is accepted"));
        assert!(
            error.contains(expected) && error.lines().count() == 1,
            "{line}: {error:?} lacks {expected:?}"
        );
    }
}

#[test]
fn founders_agree_on_their_numbers_and_the_folder_keeps_them() {
    let peers = |line: &str, name, stored| Peers::new(&read(line).unwrap().0, name, stored, None).unwrap();
    let reordered = "--initial-cluster b=http://b:2380,b=http://b2:2380,c=http://c:2380,a=http://a:2380";
    for (line, name, id) in [(THREE, "a", 1), (reordered, "b", 2), (THREE, "c", 3)] {
        let peers = peers(line, name, None);
        assert_eq!((peers.id, members(&peers).as_str()), (id, "1=a:2380,2=b:2380,3=c:2380"));
    }
    assert_eq!(members(&peers(THREE, "c", Some(1))), "1=c:2380,2=a:2380,3=b:2380");
    let renamed = peers(&format!("{THREE} --initial-advertise-peer-urls http://b:2380"), "new", Some(2));
    assert_eq!(members(&renamed), "1=a:2380,2=b:2380,3=c:2380");

    let two_sockets = "--listen-peer-urls http://127.0.0.1:2380,http://0.0.0.0:7001,http://198.18.0.1:2380";
    assert_eq!(peers(&format!("{THREE} {two_sockets}"), "a", None).listen.to_string(), "198.18.0.1:2380");
    let any_port = peers("--listen-peer-urls http://localhost:0", "a", None);
    assert_eq!(any_port.listen, any_port.reserved.unwrap().local_addr().unwrap());
}

#[test]
fn a_member_with_data_publishes_no_default_as_its_peer_url() {
    for (flags, stored, expected) in [
        ("", Some(1), None),
        ("--initial-cluster default=http://localhost:2380", Some(1), None),
        ("--initial-cluster b=http://b:2380", Some(1), None),
        ("--initial-advertise-peer-urls http://new:2380", Some(1), Some("http://new:2380")),
        (THREE, Some(1), Some("http://a:2380")),
        ("", None, Some("http://localhost:2380")),
    ] {
        let given = read(flags).unwrap().0;
        let mut settings = NodeSettings::default();
        Peers::new(&given, "a", stored, None).unwrap().translate(&given, &mut settings);
        let args = RunArgs { data: Some("data".to_owned()), ..RunArgs::default() };
        let config = RunConfig::new(&settings.fill(args, &|_| None).unwrap()).unwrap();

        assert_eq!(config.profile.peer_urls, expected.as_slice(), "{flags}");
        assert_eq!(config.is_address_guessed, expected.is_none(), "{flags}");
    }
}

#[test]
fn our_variables_set_only_what_the_flags_leave_open() {
    let config = |line| Folder::new().plan(line).unwrap().config;
    assert_eq!(config("").cluster_token, None);
    assert_eq!(config("KV_CLUSTER_TOKEN=a").cluster_token.as_deref(), Some("a"));
    assert_eq!(config("KV_CLUSTER_TOKEN=a --initial-cluster-token b").cluster_token.as_deref(), Some("b"));
    assert_eq!(
        config("KV_ID='none' KV_LOG=off --log-level fatal").log.text,
        "error,openraft=error,sled=error"
    );
}

#[test]
fn a_member_that_joins_has_a_number_that_no_founder_has() {
    let given = read(&format!("{THREE} --initial-cluster-state existing")).unwrap().0;
    let number = |name, stored| Peers::new(&given, name, stored, None).unwrap().id;
    let numbers = [number("a", None), number("b", None)];
    assert!(numbers.iter().all(|it| (100..1_000).contains(it)) && numbers[0] != numbers[1], "{numbers:?}");
    assert_eq!(number("b", Some(2)), 2);
}

#[test]
fn peer_tls_needs_certificates_or_the_key_which_only_a_new_member_that_is_alone_makes() {
    let folder = Folder::new();
    let key = folder.path().join("kv-cluster.key");
    let plan = |flags: &str| folder.plan(&format!("--name a --data-dir DIR/data {flags}"));
    let three = THREE.replace("http:", "https:");
    let error = plan(&three).err().unwrap();
    assert!(error.contains("--peer-cert-file") && error.contains("`kv-server keygen --out /"), "{error}");
    for flags in ["--peer-auto-tls", "--peer-cert-file DIR/crt --peer-key-file DIR/key"] {
        let config = plan(&format!("{flags} {three}")).unwrap().config;
        assert!(
            config.server.security.is_encrypted() && config.key_file.is_none() && !key.exists(),
            "{flags}"
        );
    }

    let alone = plan("--peer-key-file DIR/key").unwrap().config;
    assert!(alone.server.security.is_encrypted() && alone.key_file.as_ref() == Some(&key));
    let made = fs::read(&key).unwrap();
    assert!(plan(&format!("--peer-key-file DIR/key {THREE}")).unwrap().config.server.security.is_encrypted());
    assert_eq!(fs::read(&key).unwrap(), made);

    let elsewhere = folder.plan(&format!("KV_KEY_FILE=DIR/kv-cluster.key --name a {THREE}")).unwrap();
    assert!(elsewhere.config.server.security.is_encrypted());
    let unwritable = plan("--peer-key-file DIR/missing/key").unwrap();
    assert_eq!(unwritable.config.key_file, Some(folder.path().join("data/kv-cluster.key")));
}

#[test]
fn a_file_replaces_flags_and_variables() {
    let folder = Folder::new();
    folder.write(
        "etcd.yml",
        "# comment\nname: 'one'\ndata-dir: DIR/data\nwal-dir:\ninitial-cluster: ~\nproxy: off\nsnapshot-count: 10\n\
         listen-client-urls: >-\n  https://127.0.0.1:1,\n  http://127.0.0.1:2\n\
         watch-progress-notify-interval: 2000000000\nown: {a: {b: 1}}\n\
         cipher-suites: [\n  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\n  TLS_RSA_WITH_RC4_128_SHA\n]\n\
         client-transport-security: &tls\n  cert-file: DIR/crt\n  key-file: DIR/key\n  client-cert-auth: yes\n  \
         trusted-ca-file: DIR/ca\n  allowed-cn:\npeer-transport-security: *tls\n",
    );
    let line = "ETCD_CONFIG_FILE=DIR/etcd.yml ETCD_NAME=two --name three";
    let Plan { config, unused, .. } = folder.plan(line).unwrap();
    assert_eq!(unused, ["snapshot-count", "--name", "ETCD_NAME", "own"]);
    assert!(config.server.security.is_encrypted() && config.data == folder.path().join("data"));
    let port = folder.port(line);
    assert_eq!(addresses(&port), ["Tls 127.0.0.1:1", "Plain 127.0.0.1:2"]);
    assert_eq!((port.progress_interval.as_secs(), port.tls_rules.suites.len()), (2, 2));
    assert!(port.tls_rules.has_certificate_users);
}

#[test]
fn a_file_is_read_as_etcd_reads_it() {
    let folder = Folder::new();
    let anchors = "a: &a {data-dir: DIR/a}\nb: &b {data-dir: DIR/b}\n";
    for (text, data) in [
        ("own: [\n  \"x\"\n]\ndata-dir: \"DIR/x\ny\"", "x y"),
        ("data-dir: |\n  DIR/x", "x"),
        ("data-dir: DIR/x\n<<: [*a, *b]", "a"),
        ("<<: *a\ndata-dir: DIR/x\ndata-dir: DIR/y", "y"),
    ] {
        folder.write("etcd.yml", &format!("{anchors}{text}"));
        let config = folder.plan("--config-file DIR/etcd.yml").unwrap().config;
        assert_eq!(config.data, folder.path().join(data), "{text}");
    }
}

#[test]
fn a_mistake_in_a_file_has_its_line() {
    let folder = Folder::new();
    for (text, expected) in [
        ("name: a\n\nproxy: readonly", "etcd.yml, line 3) is not supported"),
        (
            "client-transport-security:\n  allowed-cn: [a]\n  auto-tls: true\nlisten-client-urls: https://127.0.0.1:1",
            "line 2) needs --trusted-ca-file",
        ),
        ("discovery-config:\n  discovery-token: x", "line 2) is not supported"),
        ("name: a\n  b: c", "is not YAML: line 2"),
        ("name: {a: b}", "a list of values for `name` in line 1"),
        ("peer-transport-security: true", "under `peer-transport-security` in line 1"),
        ("a: &a b\n<<: *a", "a mapping after `<<` in line 2"),
        ("ETCD_NAME=a", "must have keys with values"),
        (&"- ".repeat(100), "is nested too deeply"),
    ] {
        folder.write("etcd.yml", text);
        let error =
            folder.plan("--config-file DIR/etcd.yml").err().unwrap_or_else(|| panic!("{text} is accepted"));
        assert!(error.contains(expected), "{error:?} lacks {expected:?}");
    }
    for empty in ["", "# nothing\n", "---\n"] {
        folder.write("etcd.yml", empty);
        assert!(folder.plan("--config-file DIR/etcd.yml").is_ok(), "{empty:?}");
    }
}

#[test]
fn no_error_repeats_a_password() {
    let folder = Folder::new();
    for line in [
        "--listen-client-urls http://root:Zq8example41@127.0.0.1:2379",
        "--advertise-client-urls http://root:Zq8example41@a:2379",
        "--initial-advertise-peer-urls root:Zq8example41@a:2380",
        "--initial-cluster default=http://root:Zq8example41@a:2380",
        "--initial-cluster http://root:Zq8example41@a:2380",
        "--discovery https://discovery.example/Zq8example41",
        "--auth-token jwt,Zq8example41",
        "--initial-cluster-token two Zq8example41",
        &format!("{TLS} --key-file Zq8example41"),
    ] {
        let error = folder.plan(line).err().unwrap_or_else(|| panic!("{line} is accepted"));
        assert!(!error.contains("Zq8example41"), "{line}: {error}");
    }
}
