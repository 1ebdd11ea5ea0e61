//! Finds the binary `kv-server`, which is expected next to the running one.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, anyhow};

const NAME: &str = "kv-server";

/// Returns the path of the binary, or an error with the command that builds it.
///
/// `cargo run` and `cargo test` set the variable `CARGO`. In that case the binary is built first, so that the
/// test runs the current sources; without changes this takes a moment.
pub(super) fn kv_server() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe().context("own path unknown")?;
    let found = own.with_file_name(NAME);
    let is_release = own.parent().is_some_and(|folder| folder.ends_with("release"));
    if let Some(cargo) = std::env::var_os("CARGO") {
        build(Path::new(&cargo), &own, is_release)?;
    }
    if found.is_file() {
        return Ok(found);
    }
    let profile = if is_release { " --release" } else { "" };
    Err(anyhow!(
        "there is no {}: build it with `cargo build{profile} -p {NAME} -p jepsen-tests`",
        found.display()
    ))
}

fn build(cargo: &Path, own: &Path, is_release: bool) -> anyhow::Result<()> {
    let mut command = Command::new(cargo);
    for (name, _) in std::env::vars_os().filter(|(name, _)| describes_package(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command.args(["build", "--package", NAME, "--bin", NAME, "--features", "mimalloc"]);
    if is_release {
        command.arg("--release");
    }
    if let Some(target) = own.parent().and_then(Path::parent) {
        command.arg("--target-dir").arg(target);
    }
    if let Some(manifest) = std::env::var_os("CARGO_MANIFEST_DIR") {
        command.current_dir(manifest);
    }
    let status = command.stdin(Stdio::null()).stdout(Stdio::null()).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(anyhow!("building {NAME} ended with {status}")),
        Err(error) => Err(anyhow!("{} did not start: {error}", cargo.display())),
    }
}

/// Returns whether `name` is a variable in which cargo describes the package that it runs. Some build scripts
/// read these variables, and would run again with everything that depends on them.
fn describes_package(name: &str) -> bool {
    ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|prefix| name.starts_with(prefix))
}
