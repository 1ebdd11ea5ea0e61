//! Tests of `kv-server run` as a process: start, stop and refusals.

use std::process::Stdio;

use tokio::process::{Child, Command};

use crate::support::process::{
    Client, DEADLINE, address, bytes, free_ports, kv_server, lines, offline, run, signal, single,
};

#[tokio::test]
async fn sigterm_stops_a_node_and_its_restart_keeps_the_data() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut node = single(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    for name in ["TERM", "INT"] {
        client.stop(name, &mut node).await;
        node = single(port, folder.path()).spawn().unwrap();
        assert_eq!(client.get(port, "k").await, Some(bytes("v")));
    }
}

/// sled and openraft can each fill over 20 MB with tables that are never used, depending on their features.
#[cfg(all(target_os = "linux", not(kv_portable)))]
#[tokio::test]
async fn an_idle_node_needs_little_memory() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let node = single(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.id().unwrap())).unwrap();
    let anonymous = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    let size_kib: u64 = anonymous.trim().trim_end_matches(" kB").parse().unwrap();
    assert!(size_kib < 20 << 10, "{size_kib} KiB");
}

/// The log shows what the allocator reports as its setting.
#[tokio::test]
async fn a_node_with_little_memory_returns_what_is_free_to_the_system_soon() {
    let client = Client::start();
    for (memory, delay_ms) in [("512MiB", "10"), ("1GiB", "1000")] {
        let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
        let mut command = single(port, folder.path());
        command.args(["--memory", memory]).env_remove("MIMALLOC_PURGE_DELAY");
        let mut node =
            command.env("KV_LOG", "kv_server::process=debug").stderr(Stdio::piped()).spawn().unwrap();
        let line = client.line_with(&mut lines(node.stderr.take()), "purge_delay_ms").await;
        assert!(line.ends_with(&format!("purge_delay_ms={delay_ms}")), "{memory}: {line}");
    }
}

#[tokio::test]
async fn kill_9_loses_nothing_that_was_answered() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    for round in 0..3 {
        let mut node = single(port, folder.path()).spawn().unwrap();
        if round > 0 {
            assert_eq!(client.get(port, "k").await, Some(bytes(&format!("{}", round - 1))));
        }
        client.put(port, "k", &format!("{round}")).await;
        node.kill().await.unwrap();
    }
}

/// Returns a file to which no write succeeds: a full disk on Linux, and elsewhere one that is open only for reading.
fn unwritable() -> std::fs::File {
    if cfg!(all(target_os = "linux", not(kv_portable))) {
        std::fs::File::options().write(true).open("/dev/full").unwrap()
    } else {
        std::fs::File::open("/dev/null").unwrap()
    }
}

/// One of the logs is a pipe that is never read. 64 KiB fill it, and a node with trace logs writes more than
/// that before it serves.
#[tokio::test]
async fn a_node_serves_and_stops_in_order_although_its_log_cannot_be_written() {
    let client = Client::start();
    let (_, closed_pipe) = std::io::pipe().unwrap();
    let (unread, stuck_pipe) = std::io::pipe().unwrap();
    let logs = [Stdio::from(unwritable()), closed_pipe.into(), stuck_pipe.into()];
    for (log, name) in logs.into_iter().zip(["a full disk", "a closed pipe", "a reader that does not read"]) {
        eprintln!("{name}");
        let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
        let mut command = single(port, folder.path());
        let mut node = command.env("KV_LOG", "trace").stderr(log).spawn().unwrap();
        drop(command);
        client.put(port, "k", "v").await;
        client.stop("TERM", &mut node).await;
    }
    drop(unread);
}

#[tokio::test]
async fn the_exit_code_stays_when_the_reason_cannot_be_printed() {
    let client = Client::start();
    let mut node = kv_server(&["run", "--id", "x"]).stderr(unwritable()).spawn().unwrap();
    assert_eq!(client.ended(&mut node).await.code(), Some(2));
}

#[tokio::test]
async fn completions_and_manual_pages_have_the_options_of_each_command() {
    let client = Client::start();
    let printed = async |arguments: &[&str]| {
        let output = client.runtime.timeout(DEADLINE, kv_server(arguments).output()).await;
        String::from_utf8(output.unwrap().unwrap().stdout).unwrap()
    };
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let script = printed(&["completions", shell]).await;
        assert!(script.contains("kv-server") && script.contains("lease-reads"), "{shell}");
    }
    let typed = "COMP_WORDS=(kv-server run --lease) COMP_CWORD=2; _kv__server kv-server --lease run";
    let script = format!("{}\n{typed}; echo $COMPREPLY", printed(&["completions", "bash"]).await);
    let completed = Command::new("bash").args(["-c", &script]).output().await.unwrap().stdout;
    assert_eq!(completed, b"--lease-reads\n");
    assert!(printed(&["man"]).await.contains("kv\\-server\\-keygen(1)"));
    let page = printed(&["man", "run"]).await;
    assert!(page.contains(".TH kv-server-run 1") && page.contains("\\-\\-lease\\-reads"), "{page}");
    assert_eq!(client.failure(kv_server(&["man", "walk"])).await.0, 2);
}

#[tokio::test]
async fn signals_to_rotate_logs_do_not_end_a_node() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut node = single(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    for name in ["HUP", "USR1", "USR2"] {
        signal(name, node.id().unwrap());
        assert_eq!(client.get(port, "k").await, Some(bytes("v")), "SIG{name}");
    }
    client.stop("TERM", &mut node).await;
}

#[tokio::test]
async fn nodes_may_be_numbered_from_0_as_pods_are() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let members: Vec<String> =
        (0..3).map(|id| format!("{id}={}", address(port + id))).chain([String::new()]).collect();
    let start = |pod: u16| {
        let mut command = kv_server(&["run", "--members", &members.join(", "), "--data"]);
        command.arg(folder.path().join(pod.to_string())).env("KV_ID", format!("kv-{pod}")).spawn().unwrap()
    };
    let mut nodes: Vec<Child> = (0..3).map(start).collect();
    client.put(port, "k", "v").await;
    for pod in 0..3 {
        // Restart each node in turn, so that node 0 also votes, follows and leads after a restart.
        nodes[usize::from(pod)].kill().await.unwrap();
        client.put(port + (pod + 1) % 3, "k", &format!("without {pod}")).await;
        nodes[usize::from(pod)] = start(pod);
        client.eventually("it is back", async || client.status(port + pod).await?.ready.then_some(())).await;
    }
    assert_eq!(client.get(port, "k").await, Some(bytes("without 2")));
}

#[tokio::test]
async fn a_supervised_node_stops_when_its_pipe_closes() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut node = single(port, folder.path()).arg("--supervised").stdin(Stdio::piped()).spawn().unwrap();
    client.put(port, "k", "v").await;
    drop(node.stdin.take());
    assert_eq!(client.ended(&mut node).await.code(), Some(0));
}

#[tokio::test]
async fn a_bad_configuration_is_one_sentence_and_exit_2() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let cases = [
        (["--id", "1", "--members", "1=nonsense"], "must be HOST:PORT"),
        (["--id", "x", "--members", "1=127.0.0.1:7301"], "setting `id` (from --id) must be"),
    ];
    for (arguments, expected) in cases {
        let mut command = kv_server(&["run", "--data"]);
        command.arg(folder.path()).args(arguments);
        client.refused(command, 2, &[expected]).await;
    }
    assert_eq!(client.failure(kv_server(&["run", "--no-such-flag"])).await.0, 2);

    let mut misspelt = kv_server(&["run", "--check", "--id=1", "--members=1=127.0.0.1:7301", "--data=none"]);
    misspelt.env("KV_KEYFILE", "key").env("KV_PORT", "tcp://10.0.0.1:2379");
    let (code, said) = client.failure(misspelt).await;
    assert!(code == 2 && said.contains("KV_KEYFILE is no setting: use KV_KEY_FILE"), "{said}");
}

#[tokio::test]
async fn a_taken_port_is_one_sentence_and_leaves_no_folder() {
    let client = Client::start();
    let socket = std::net::UdpSocket::bind(address(0)).unwrap();
    let port = socket.local_addr().unwrap().port();
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let taken = format!("UDP port {port} of 127.0.0.1 is taken");
    client.refused(single(port, &data), 1, &[&taken]).await;
    assert!(!data.exists());
}

#[tokio::test]
async fn an_unusable_data_folder_is_one_sentence() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let (file, link) = (folder.path().join("file"), folder.path().join("link"));
    std::fs::write(&file, "").unwrap();
    std::os::unix::fs::symlink("unmounted", &link).unwrap();
    // Unlike a missing permission, these stop root, too.
    for (data, reason) in [
        (file.clone(), "Not a directory"),
        (file.join("data"), "Not a directory"),
        (link.clone(), "/link is a link to unmounted, which does not exist"),
        (link.join("data"), "/link is a link to unmounted, which does not exist"),
    ] {
        for command in [single(free_ports(1), &data), offline("inspect", &data)] {
            client.refused(command, 1, &["data directory", reason]).await;
        }
    }
}

#[tokio::test]
async fn a_folder_of_another_node_is_refused_with_exit_7() {
    let client = Client::start();
    let (port, folder) = (free_ports(2), tempfile::tempdir().unwrap());
    let mut node = single(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    client.stop("TERM", &mut node).await;
    let mut foreign = run(port, 2, 2, folder.path());
    foreign.args(["--log", "off"]);
    client.refused(foreign, 7, &["belongs to node 1, not to node 2"]).await;
}

#[tokio::test]
async fn a_folder_in_use_is_refused() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let _node = single(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    client.refused(single(free_ports(1), folder.path()), 1, &[]).await;
    assert_eq!(client.get(port, "k").await, Some(bytes("v")));
}

#[tokio::test]
async fn garbage_at_the_port_is_counted_and_nothing_else() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let _node = single(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    let dropped = async || {
        let counters = client.status(port).await?.counters;
        Some(counters.iter().filter(|(name, _)| name.starts_with("dropped_")).map(|(_, count)| count).sum())
    };
    let before: u64 = dropped().await.unwrap();
    let socket = std::net::UdpSocket::bind(address(0)).unwrap();
    let mut random = rpc_core::random::SeededRandom::new(1);
    for size in 1..=200 {
        let mut datagram = vec![0; size * 7];
        random.fill(&mut datagram);
        socket.send_to(&datagram, address(port)).unwrap();
    }
    client
        .eventually("all are counted", async || dropped().await.filter(|now: &u64| now - before >= 200))
        .await;
    client.put(port, "k", "still here").await;
    assert_eq!(client.get(port, "k").await, Some(bytes("still here")));
}
