//! Rules for the source code that no lint covers.

use std::path::{Path, PathBuf};

/// Returns all Rust files of the product code in the workspace.
fn sources() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace");
    let mut files = Vec::new();
    for folder in [
        "rpc-core/runtime",
        "rpc-core/transport",
        "rpc-core/messages",
        "rpc-core/calls",
        "rpc-core/extras",
        "raft-node",
        "raft-node/disk",
        "raft-node/type-config",
        "kv-client",
        "kv-client/protocol",
        "kv-client/requests",
        "kv-server",
        "raft-node/types",
        "kv-server/backup",
        "kv-server/cluster",
        "kv-server/etcd-file",
        "kv-server/http",
        "kv-server/machine",
        "kv-server/node",
        "kv-server/s3",
        "kv-server/x509",
        "jepsen-tests",
        "jepsen-tests/sim",
    ] {
        collect(&root.join(folder).join("src"), &mut files);
    }
    assert!(files.len() > 50, "{} files found under {}", files.len(), root.display());
    files
}

pub(crate) fn collect(folder: &Path, files: &mut Vec<(PathBuf, String)>) {
    for entry in std::fs::read_dir(folder).expect("a source folder is readable") {
        let path = entry.expect("a source folder is readable").path();
        if path.is_dir() {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source file is readable");
            files.push((path, text));
        }
    }
}

/// Returns the lines of code that break `rule`, as `file:line: text`.
fn offences(rule: impl Fn(&[&str], usize) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in sources() {
        let lines: Vec<&str> = text.lines().collect();
        for index in 0..lines.len() {
            if !lines[index].trim_start().starts_with("//") && rule(&lines, index) {
                found.push(format!("{}:{}: {}", path.display(), index + 1, lines[index].trim()));
            }
        }
    }
    found
}

#[test]
fn every_select_is_biased() {
    // An unbiased `select!` uses tokio's random generator, so one seed could give different traces.
    let unbiased = offences(|lines, index| {
        lines[index].contains("select! {")
            && !lines.get(index + 1).is_some_and(|next| next.contains("biased;"))
    });
    assert!(unbiased.is_empty(), "select! without biased:\n{}", unbiased.join("\n"));
}

#[test]
fn byte_strings_are_never_arrays_of_numbers() {
    // In a serialized type, a plain Vec<u8> becomes a CBOR array: twice the size, and hundreds of times
    // slower.
    let mut bare = Vec::new();
    for (path, text) in sources() {
        let mut serialized = false;
        let lines: Vec<&str> = text.lines().collect();
        for (index, line) in lines.iter().enumerate() {
            if line.contains("derive(") {
                serialized = line.contains("Serialize") || line.contains("Deserialize");
            } else if *line == "}" {
                serialized = false;
            }
            let marked = index > 0 && lines[index - 1].contains("serde_bytes");
            if serialized && line.contains(": Vec<u8>") && !marked {
                bare.push(format!("{}:{}: {}", path.display(), index + 1, line.trim()));
            }
        }
    }
    assert!(bare.is_empty(), "bare Vec<u8> in a serialized type:\n{}", bare.join("\n"));
}

#[test]
fn only_the_host_crate_knows_openraft_and_sled() {
    let strangers =
        offences(|lines, index| lines[index].contains("openraft::") || lines[index].contains("sled::"));
    let strangers: Vec<_> = strangers.iter().filter(|line| !line.contains("/raft-node/")).collect();
    assert!(strangers.is_empty(), "openraft or sled outside raft-node:\n{strangers:?}");
}

/// The compiler finds a missing system call, but not a missing file.
#[test]
fn only_the_modules_platform_know_linux() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace");
    let exempt = ["platform", "platform.rs", "tests", "tests.rs", "jepsen-tests"];
    let mut strangers = Vec::new();
    for (path, text) in sources() {
        let in_workspace = path.strip_prefix(root).expect("a file of the workspace");
        if in_workspace.iter().any(|part| exempt.iter().any(|name| part == *name)) {
            continue;
        }
        let product = text.lines().take_while(|line| *line != "mod tests {");
        let code = product.filter(|line| !line.trim_start().starts_with("//"));
        let mut previous = "";
        for line in code {
            let marks = ["target_os", "kv_portable", "\"/proc", "\"proc/", "\"/sys", "\"sys/"];
            if previous != "#[cfg(test)]" && marks.iter().any(|mark| line.contains(mark)) {
                strangers.push(format!("{}: {}", path.display(), line.trim()));
            }
            previous = line;
        }
    }
    assert!(strangers.is_empty(), "Linux outside a module `platform`:\n{}", strangers.join("\n"));
}

#[test]
fn nothing_above_the_drivers_uses_tokios_watch() {
    // Tokio wakes the receivers in random order.
    let users = offences(|lines, index| {
        lines[index].split_once("tokio::sync::").is_some_and(|(_, names)| names.contains("watch"))
    });
    assert!(users.is_empty(), "tokio::sync::watch:\n{}", users.join("\n"));
}

/// Cargo allows one version of a native library in a program, so an allocator would exclude the programs that have their own.
#[test]
fn no_library_brings_an_allocator() {
    let mut tree = std::process::Command::new(env!("CARGO"));
    tree.args(["tree", "--frozen", "--edges=normal,build", "--prefix=none", "--workspace"]);
    tree.args(["--exclude=jepsen-tests", "--exclude=kv-allocator"]);
    tree.arg("--features=kv-server/client,kv-client/embedded-cli");
    let output = tree.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = String::from_utf8(output.stdout).unwrap();
    let crates: Vec<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(crates.contains(&"kv-client") && crates.contains(&"sled"), "{tree}");
    let is_allocator = |name: &&str| name.contains("malloc") || *name == "allocation-counter";
    assert_eq!(crates.into_iter().find(is_allocator), None);
}

#[test]
fn no_manifest_plants_a_bug() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace");
    let manifests = [
        "",
        "rpc-core",
        "rpc-core/runtime",
        "rpc-core/transport",
        "rpc-core/messages",
        "rpc-core/calls",
        "rpc-core/extras",
        "rpc-core/macros",
        "raft-node",
        "raft-node/disk",
        "raft-node/type-config",
        "kv-client",
        "kv-client/protocol",
        "kv-client/requests",
        "kv-server",
        "kv-server/backup",
        "kv-server/cluster",
        "kv-server/http",
        "kv-server/machine",
        "kv-server/node",
        "jepsen-tests",
    ];
    let mut named = Vec::new();
    for folder in manifests {
        let path = root.join(folder).join("Cargo.toml");
        let text = std::fs::read_to_string(&path).expect("a manifest is readable");
        let lines = text.lines().filter(|line| !line.starts_with('#') && line.contains("plant"));
        named.extend(lines.map(|line| (folder, line.to_owned())));
    }
    let expected = [
        ("rpc-core", r#"plant = ["rpc-core-transport/plant"]"#.to_owned()),
        ("rpc-core/transport", "plant = []".to_owned()),
        ("raft-node", r#"plant = ["rpc-core/plant"]"#.to_owned()),
    ];
    assert_eq!(named, expected, "the features are for command lines");
}

#[test]
fn every_bug_that_can_be_planted_is_listed_and_has_its_line() {
    let (all, mut count) = (sources(), 0);
    let asking: Vec<&String> =
        all.iter().map(|(_, text)| text).filter(|text| text.contains(".is_planted()")).collect();
    for (path, text) in all.iter().filter(|(path, _)| path.ends_with("src/plant.rs")) {
        for line in text.lines() {
            let constant = line.strip_prefix("pub(crate) const ").or_else(|| line.strip_prefix("pub const "));
            let Some((name, _)) = constant.and_then(|remaining| remaining.split_once(": Bug")) else {
                continue;
            };
            count += 1;
            let asked = format!("{name}.is_planted()");
            assert!(
                asking.iter().any(|text| text.contains(&asked)),
                "{}: nobody asks {asked}",
                path.display()
            );
        }
    }
    let lists = [
        rpc_core::plant::BUGS.len(),
        rpc_core::plant::PATH_BUGS.len(),
        raft_node::plant::BUGS.len(),
        raft_node::plant::LIFECYCLE_BUGS.len(),
        raft_node::plant::HEALTH_BUGS.len(),
        raft_node::plant::DAMAGE_BUGS.len(),
        raft_node::plant::WITNESS_BUGS.len(),
        kv_client::plant::BUGS.len(),
        kv_client::plant::CLONE_BUGS.len(),
        kv_server_cluster::plant::BUGS.len(),
        kv_server_cluster::plant::COUNTER_BUGS.len(),
        kv_server_cluster::plant::QUOTA_BUGS.len(),
        kv_server_cluster::plant::SWITCH_BUGS.len(),
        kv_server_cluster::plant::accident_bugs().len(),
    ];
    assert_eq!(count, lists.iter().sum::<usize>(), "bugs, and those that are listed");
}

/// `doctest = false` spares `cargo test` a pass of rustdoc, but would also hide a new example.
#[test]
fn a_crate_without_doctests_has_no_examples() {
    let sources = sources();
    let roots = sources.iter().filter(|(path, _)| path.ends_with("src/lib.rs"));
    for folder in roots.filter_map(|(path, _)| path.parent()) {
        let manifest = std::fs::read_to_string(folder.join("../Cargo.toml")).expect("a manifest is readable");
        if !manifest.contains("doctest = false") {
            continue;
        }
        for (path, text) in sources.iter().filter(|(path, _)| path.starts_with(folder)) {
            let is_example = |block: &&str| {
                block.starts_with('\n') || block.starts_with("rust") || block.starts_with("no_run")
            };
            let example = text.split("```").skip(1).step_by(2).find(is_example);
            assert_eq!(example, None, "{} has an example that no test runs", path.display());
        }
    }
}
