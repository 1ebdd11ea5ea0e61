//! Tests of `kv-server init` and `kv-server run --check`.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tempfile::TempDir;
use tokio::process::Command;

use crate::support::process::{Client, address, free_ports, kv_server, signal};

/// Working folder of an operator.
struct Desk(TempDir);

impl Desk {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    /// Returns `kv-server` with these words as its arguments.
    fn server(&self, words: &str) -> Command {
        let mut command = kv_server(&words.split(' ').collect::<Vec<_>>());
        command.current_dir(self.0.path()).env_remove("KV_LOG");
        command
    }

    /// Returns a shell that runs `line`, finds the programs, and has no other variables.
    fn shell(&self, line: &str) -> Command {
        let path = format!("{}:{}", programs().display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(self.0.path()).stdin(Stdio::null()).kill_on_drop(true);
        shell.env_clear().env("PATH", path).env("HOME", self.0.path()).env("KV_LOG", "off");
        shell
    }

    fn append(&self, file: &str, line: &str) {
        let text = fs::read_to_string(self.path(file)).unwrap();
        fs::write(self.path(file), format!("{text}{line}\n")).unwrap();
    }

    /// Returns all files with their contents.
    fn files(&self) -> BTreeMap<PathBuf, String> {
        let mut files = BTreeMap::new();
        let mut folders = vec![self.0.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else {
                    files.insert(path.clone(), fs::read_to_string(path).unwrap());
                }
            }
        }
        files
    }
}

fn programs() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_kv-server")).parent().unwrap()
}

/// Runs a command that must succeed, and returns its standard output.
async fn done(mut command: Command) -> String {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the commands in a report that begin with `start`.
fn printed<'a>(report: &'a str, start: &str) -> Vec<&'a str> {
    let lines = report.lines().filter_map(|line| line.strip_prefix("  "));
    lines.filter(|line| line.starts_with(start)).collect()
}

#[tokio::test]
async fn the_printed_commands_lead_to_a_secure_cluster_that_grows_and_renews() {
    let desk = Desk::new();
    if !desk.shell("kv-client version && curl --version").output().await.unwrap().status.success() {
        assert!(
            std::env::var_os("CI").is_none(),
            "kv-client or curl is missing, and under CI they must work"
        );
        eprintln!("SKIPPED: this needs curl, and `cargo build --bin kv-client`");
        return;
    }
    let client = Client::start();
    let port = free_ports(4);
    let [first, second, third, fourth] = [0, 1, 2, 3].map(|offset| address(port + offset));
    let start = |report: &str| -> Vec<_> {
        let lines = printed(report, "kv-server run").into_iter();
        lines.map(|line| desk.shell(&format!("exec {line}")).spawn().unwrap()).collect()
    };
    let report = done(desk.server(&format!("init {first} {second} {third} --http-port {port}"))).await;
    let nodes = start(&report);
    assert_eq!(nodes.len(), 3, "{report}");
    done(desk.shell(printed(&report, "export")[0])).await;

    // From here on, kv-client has neither flags nor variables.
    done(desk.shell("mkdir .config && ln -s ../kv-cluster/admin .config/kv")).await;
    done(desk.shell("kv-client put greeting hello --timeout 30s")).await;
    let status = done(desk.shell("kv-client status")).await;
    assert!(status.contains("traffic is encrypted"), "{status}");

    let curl = async |folder: &str, with_certificate: bool| {
        let certificate = if with_certificate { "--cert client.crt --key client.key" } else { "" };
        let line = format!(
            "cd kv-cluster/{folder} && curl -s --cacert ca.crt {certificate} -w ' %{{http_code}}' https://{first}/kv/greeting"
        );
        // The node may be without a leader for a moment.
        let served = async || Some(done(desk.shell(&line)).await).filter(|answer| !answer.ends_with(" 503"));
        client.eventually("an answer", served).await
    };
    assert_eq!(curl("admin", true).await, "hello 200");
    assert!(curl("admin", false).await.ends_with(" 403"));
    let issued = done(desk.server("init --client alice")).await;
    done(desk.shell(printed(&issued, "curl")[0])).await;
    assert_eq!(curl("clients/alice", true).await, "hello 200");
    done(desk.shell(printed(&issued, "kv-client")[0])).await;
    let is_limited =
        async || curl("clients/alice", true).await.contains("`alice` may not read").then_some(());
    client.eventually("the limits of a user, before authentication is on", is_limited).await;
    for command in ["user add root", "user grant-role root root", "auth enable"] {
        done(desk.shell(&format!("kv-client {command} --timeout 30s"))).await;
    }
    assert!(curl("clients/alice", true).await.contains("`alice` may not read"));

    // Bob does not become a user. With `Expect`, his body comes only when the node waits for it.
    done(desk.server("init --client bob")).await;
    let line = format!(
        "cd kv-cluster/clients/bob && curl -s --http1.1 --cacert ca.crt --cert client.crt --key client.key \
         -H 'Expect: 100-continue' -X PUT -d hi -w ' %{{http_code}}' https://{first}/kv/greeting"
    );
    let served = async || Some(done(desk.shell(&line)).await).filter(|answer| !answer.ends_with(" 503"));
    let refusal = client.eventually("an answer to a late body", served).await;
    assert!(refusal.contains("`bob` is not a user") && refusal.ends_with(" 403"), "{refusal}");

    let added = done(desk.server(&format!("init --add {fourth}"))).await;
    let _fourth = start(&added);
    let adding = printed(&added, "kv-client")[0];
    let add = async || desk.shell(adding).output().await.unwrap().status.success().then_some(());
    client.eventually("a fourth member", add).await;

    // Only the renewed certificate has the new name.
    done(desk.server("init --renew --tls-name kv.example")).await;
    signal("HUP", nodes[0].id().unwrap());
    let line = format!(
        "cd kv-cluster/admin && curl -sf --cacert ca.crt --cert client.crt --key client.key \
         --resolve kv.example:{port}:127.0.0.1 https://kv.example:{port}/kv/greeting"
    );
    let read = async || (desk.shell(&line).output().await.unwrap().stdout == b"hello").then_some(());
    client.eventually("the renewed certificate", read).await;
}

#[tokio::test]
async fn secrets_are_private_and_no_run_loses_a_file() {
    let client = Client::start();
    let desk = Desk::new();
    done(desk.shell("umask 0 && kv-server init a.example admin 10.0.0.3")).await;
    done(desk.shell("umask 077 && kv-server init --client alice")).await;
    let before = desk.files();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    for path in before.keys() {
        let expected = if path.extension().unwrap() == "key" { 0o600 } else { 0o644 };
        assert_eq!((mode(path), mode(path.parent().unwrap())), (expected, 0o700), "{path:?}");
    }
    let text = |file: &str| &before[&desk.path(&format!("kv-cluster/{file}"))];
    assert_ne!(text("admin/cluster.key"), text("admin/backup.key"));
    assert_eq!(text("admin/backup.key"), text("admin-7301/backup.key"));
    assert_eq!(before.values().filter(|other| *other == text("admin/ca.key")).count(), 1);

    for (words, code, sentence) in [
        ("init x y z", 1, "it has a cluster already"),
        ("init x --dir .", 1, "it is not empty"),
        ("init --client alice", 1, "it exists already"),
        ("init --add b.example --tls-name balancer", 2, "pass it to `init --renew`"),
        ("init --add b.example A.example:7302", 2, "a.example would be in the cluster twice"),
        ("init --renew --dir other", 1, "it has no cluster"),
        ("init 10.0.0.1 fd00::1 --dir other", 2, "use either IPv4 or IPv6"),
        ("init localhost b --dir other", 2, "only one of them is loopback"),
    ] {
        client.refused(desk.server(words), code, &[sentence]).await;
        assert_eq!(desk.files(), before, "{words}");
    }

    done(desk.server("init --renew")).await;
    let after = desk.files();
    for (path, old) in &before {
        let is_renewed = path.ends_with("server.crt") || path.ends_with("client.crt");
        assert_eq!(after[path] != *old, is_renewed, "{path:?}");
        assert!(after.values().any(|kept| kept == old), "{path:?}");
    }

    done(desk.server("init x --dir other")).await;
    fs::copy(desk.path("other/admin/ca.key"), desk.path("kv-cluster/admin/ca.key")).unwrap();
    client.refused(desk.server("init --renew"), 1, &["ca.crt: it is not the certificate"]).await;
}

#[tokio::test]
async fn a_new_machine_joins_with_the_settings_of_the_others_and_an_unused_id() {
    let desk = Desk::new();
    done(desk.server("init a b c --http-port 8443")).await;
    desk.append("kv-cluster/b/kv-server.toml", "history_age = \"7d\"");
    let file = desk.path("kv-cluster/b/kv-server.toml");
    let behind_balancer =
        fs::read_to_string(&file).unwrap().replace("https://b:8443", "https://balancer:443");
    fs::write(file, behind_balancer).unwrap();
    fs::remove_dir_all(desk.path("kv-cluster/c")).unwrap();
    done(desk.server("init --add d")).await;
    let text = fs::read_to_string(desk.path("kv-cluster/d/kv-server.toml")).unwrap();
    for line in [
        "id = 4",
        "name = \"d\"",
        "join = true",
        "replace_lost = true",
        "history_age = \"7d\"",
        "http_advertise = \"https://d:8443\"",
    ] {
        assert!(text.lines().any(|found| found == line), "no {line} in {text}");
    }
    assert!(!text.contains("=c:"), "{text}");
    done(desk.server("run --check --config kv-cluster/d/kv-server.toml --data data")).await;
}

#[tokio::test]
async fn every_machine_gets_the_target_and_the_credentials_of_the_backups() {
    let (desk, client) = (Desk::new(), Client::start());
    let credentials = "[default]\naws_access_key_id = id\naws_secret_access_key = secret\n";
    fs::write(desk.path("aws"), credentials).unwrap();
    fs::set_permissions(desk.path("aws"), Permissions::from_mode(0o600)).unwrap();
    for wrong in ["backups", "s3://", "s3://bucket --backup-credentials-file missing"] {
        client
            .refused(desk.server(format!("init a --backup-to {wrong}").as_str()), 2, &["--backup-to"])
            .await;
        assert!(!desk.path("kv-cluster").exists());
    }

    done(desk.server("init a b --backup-to s3://bucket/kv?region=eu-west-1 --backup-credentials-file aws"))
        .await;
    done(desk.server("init --add c")).await;
    for machine in ["a", "c"] {
        let read = |file| fs::read_to_string(desk.path(&format!("kv-cluster/{machine}/{file}"))).unwrap();
        assert_eq!(read("backup.credentials"), credentials);
        assert!(read("kv-server.toml").contains("\nbackup_to = \"s3://bucket/kv?region=eu-west-1\"\n"));
        done(desk.server(
            format!("run --check --config kv-cluster/{machine}/kv-server.toml --data data").as_str(),
        ))
        .await;
    }
}

#[tokio::test]
async fn a_check_finds_mistakes_and_touches_neither_data_nor_ports() {
    let client = Client::start();
    let desk = Desk::new();
    let port = free_ports(1);
    done(desk.server(&format!("init {} --http-port {port} --days 3 --dir kv", address(port)))).await;
    let _taken = (UdpSocket::bind(address(port)).unwrap(), TcpListener::bind(address(port)).unwrap());
    let check =
        |flags: &str| desk.server(format!("run --check --config kv/127.0.0.1/kv-server.toml {flags}").trim());
    desk.append("kv/127.0.0.1/kv-server.toml", "audit_file = \"audit.log\"");
    desk.append("kv/127.0.0.1/kv-server.toml", "backup_to = \"backups\"");
    let before = desk.files();
    let (code, warning) = client.failure(check("")).await;
    assert!(
        code == 0 && warning.contains("ends within") && warning.contains("renew it"),
        "{code}: {warning}"
    );
    assert!(desk.files() == before && !desk.path("kv/127.0.0.1/data").exists());

    for (flags, code, sentence) in [
        ("--http-tls-key kv/admin/client.key", 2, "`http_tls_key`"),
        ("--key-file kv/admin/client.key", 2, "holds no key"),
        ("--backup-key-file kv/admin/cluster.key", 2, "has the cluster's key"),
        ("--log loud", 2, "unknown level"),
        ("--data kv/admin/ca.crt/data", 1, "kv/admin/ca.crt/data: Not a directory"),
        ("--audit-file missing/audit.log", 1, "does not exist"),
    ] {
        client.refused(check(flags), code, &[sentence]).await;
    }

    let key = rcgen::KeyPair::from_pem(&before[&desk.path("kv/127.0.0.1/server.key")]).unwrap();
    let mut expired = rcgen::CertificateParams::default();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    fs::write(desk.path("expired.crt"), expired.self_signed(&key).unwrap().pem()).unwrap();
    client.refused(check("--http-tls-cert expired.crt"), 2, &["has expired"]).await;

    fs::set_permissions(desk.path("kv/127.0.0.1/server.key"), Permissions::from_mode(0o644)).unwrap();
    client.refused(check(""), 2, &["server.key", "can be read by other users"]).await;
}

#[tokio::test]
async fn a_line_can_be_appended_to_the_packaged_file_and_is_named_inside_the_members() {
    let client = Client::start();
    let desk = Desk::new();
    let packaged = include_str!("../../package/kv-server.toml");
    let edited = packaged.replace("# id =", "id =").replace("# members =", "members =");
    fs::write(desk.path("packaged.toml"), format!("{edited}insecure = true\n")).unwrap();
    done(desk.server("run --check --config packaged.toml --data data")).await;

    fs::write(desk.path("table.toml"), "id = 1\n[members]\n1 = \"127.0.0.1:7301\"\ndata = \"data\"\n")
        .unwrap();
    let sentence = "has `data` inside [members] at line 4";
    client.refused(desk.server("run --check --config table.toml"), 2, &[sentence]).await;
}
