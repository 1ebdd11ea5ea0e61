//! Tests of the READMEs of the libraries: the examples run against real nodes, the manifests in separate
//! workspaces.

use std::path::Path;

use tokio::process::Command;

use crate::support::library::connect;
use crate::support::process::{bytes, free_ports, single};

#[path = "../../../kv-client/examples/greet.rs"]
#[expect(dead_code, reason = "its `main` connects to fixed addresses")]
mod greet;
#[path = "../../../kv-client/examples/mirror.rs"]
#[expect(dead_code, reason = "its `main` connects to fixed addresses")]
mod mirror;

#[tokio::test]
async fn the_examples_greet_and_mirror_do_what_they_say() {
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let _node = single(port, folder.path()).spawn().unwrap();
    let client = connect(&[port]).await;
    greet::greet(&client).await.unwrap();
    assert_eq!(client.get("greeting").await.unwrap().value.unwrap().value, "goodbye");

    client.put("config/a", "1").await.committed().unwrap();
    let mut mirror = mirror::Mirror::read(&client, "config/").await.unwrap();
    client.put("config/b", "2").await.committed().unwrap();
    client.delete("config/a").await.committed().unwrap();
    while mirror.rows.len() != 1 || !mirror.rows.contains_key(b"config/b".as_slice()) {
        mirror.follow().await.unwrap();
    }
    assert_eq!(mirror.rows[b"config/b".as_slice()], bytes("2"));
}

/// Returns the dependencies of a program in another workspace whose manifest has the lines from the README of
/// a crate.
async fn crates_of(name: &str) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let page = std::fs::read_to_string(root.join(name).join("README.md")).unwrap();
    let (_, lines) = page.split_once("```toml\n").unwrap();
    let (lines, _) = lines.split_once("```").unwrap();
    let lines = lines.replace("\"../kv/", &format!("\"{}/", root.display()));
    let folder = tempfile::tempdir().unwrap();
    let manifest = format!("[package]\nname = \"program\"\nedition = \"2024\"\n\n[workspace]\n\n{lines}");
    std::fs::write(folder.path().join("Cargo.toml"), manifest).unwrap();
    std::fs::create_dir(folder.path().join("src")).unwrap();
    std::fs::write(folder.path().join("src/lib.rs"), "").unwrap();
    // Use the versions of this workspace, so that no registry is needed.
    std::fs::copy(root.join("Cargo.lock"), folder.path().join("Cargo.lock")).unwrap();
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--edges", "normal,build", "--prefix", "none", "--no-dedupe"])
        .current_dir(folder.path())
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut crates: Vec<_> =
        std::str::from_utf8(&output.stdout).unwrap().lines().map(str::to_owned).collect();
    crates.sort();
    crates.dedup();
    crates
}

#[tokio::test]
async fn the_library_comes_without_the_crates_of_the_command() {
    let crates = crates_of("kv-client").await;
    let of_command =
        |line: &&String| ["clap ", "comfy-table ", "indicatif "].iter().any(|name| line.starts_with(name));
    assert_eq!(crates.iter().find(of_command), None);
}

#[tokio::test]
async fn the_node_comes_without_http_s3_and_the_commands() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--package", "kv-server-node", "--edges", "normal", "--prefix", "none"])
        .output()
        .await
        .unwrap();
    let crates = String::from_utf8(output.stdout).unwrap();
    assert!(crates.contains("\nraft-node "), "{}", String::from_utf8_lossy(&output.stderr));
    for name in ["hyper", "object_store", "clap", "kv-client"] {
        assert!(!crates.contains(&format!("\n{name} ")), "the node depends on {name}");
    }
}

#[test]
fn each_package_has_its_licences_and_what_its_readme_links_to() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let layers =
        ["runtime", "transport", "messages", "calls", "extras"].map(|name| format!("rpc-core/{name}"));
    let names = [
        "rpc-core",
        "rpc-core/macros",
        "raft-node",
        "raft-node/disk",
        "raft-node/type-config",
        "raft-node/types",
        "kv-client",
        "kv-client/protocol",
        "kv-client/requests",
        "kv-server",
        "kv-server/node",
    ];
    for name in names.into_iter().chain(layers.iter().map(String::as_str)) {
        let folder = root.join(name);
        for licence in ["LICENSE-MIT", "LICENSE-APACHE"] {
            assert!(folder.join(licence).exists(), "{name} has no {licence}");
        }
        let page = std::fs::read_to_string(folder.join("README.md")).unwrap_or_default();
        for part in page.split("](").skip(1) {
            let link = part.split(')').next().unwrap();
            let is_inside = !link.contains("..") && folder.join(link).exists();
            assert!(is_inside || link.starts_with("https://"), "{name}/README.md links to {link}");
        }
    }
}
