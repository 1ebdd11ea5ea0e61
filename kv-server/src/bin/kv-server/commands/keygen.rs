//! `kv-server keygen`: creates the key that a cluster and its clients share, and changes it.

use std::io::Read;
use std::path::{Path, PathBuf};

use rpc_core::driver::{key_file, text_file};
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeySet, SharedKey};

use crate::credentials::cluster_keys::describe;
use crate::process::exit::Exit;
use crate::process::output::print;
use crate::process::runtime;

/// Flags of `kv-server keygen`.
#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct KeygenArgs {
    /// File to create, `-` for stdout; an existing file is not overwritten
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Add a new key to this key file, beside the old one; `-` reads stdin and writes stdout
    #[arg(long, value_name = "FILE")]
    add: Option<PathBuf>,
    /// Remove the old key from this key file, once `kv-client key wait` has succeeded; `-` as for --add
    #[arg(long, value_name = "FILE")]
    drop_old: Option<PathBuf>,
    /// Check this key file, and print the public names of its keys; `-` reads stdin
    #[arg(long, value_name = "FILE")]
    show: Option<PathBuf>,
}

/// Creates, changes or shows a key file.
pub(crate) fn keygen(args: KeygenArgs) -> Result<(), Exit> {
    match args {
        KeygenArgs { out: Some(file), .. } => create(&file),
        KeygenArgs { add: Some(file), .. } => add(&file),
        KeygenArgs { drop_old: Some(file), .. } => drop_old(&file),
        KeygenArgs { show: Some(file), .. } => print(&format!("{}\n", describe(&read(&file)?))),
        _ => unreachable!("clap requires one of the flags"),
    }
}

fn create(file: &Path) -> Result<(), Exit> {
    if is_stream(file) {
        return runtime::run(async |runtime| print(&random(&runtime).to_text()));
    }
    runtime::run(async |runtime| make(&runtime, file))?;
    let holders = if is_for_backups(file) { "node and to a safe place" } else { "node and client" };
    print(&format!("{}: a new key. Copy it to every {holders}, readable by its owner only\n", file.display()))
}

/// Creates `file` with a new random key.
pub(crate) fn make(runtime: &Runtime, file: &Path) -> Result<(), Exit> {
    key_file::write(file, &random(runtime)).map_err(Exit::KeyFile)?;
    // Under Compose, root makes the key of the nodes.
    kv_client::ownership::hand_over_files();
    Ok(())
}

fn add(file: &Path) -> Result<(), Exit> {
    let before = read(file)?;
    if before.has_two() {
        return Err(Exit::Fatal(format!(
            "--add {}: it has two keys already ({}); finish that change with --drop-old first",
            file.display(),
            describe(&before)
        )));
    }
    let new = runtime::run(async |runtime| Ok(random(&runtime)))?;
    let next = if is_for_backups(file) {
        "Copy it to every node, and restart them. Keep the old key as long as there are backups that need it"
    } else {
        "Copy it to every node and client, then run `kv-client key wait`"
    };
    write(file, &KeySet::two(before.oldest().clone(), new), next)
}

/// Keeps only the new key. It may be repeated: a file with one key stays as it is.
fn drop_old(file: &Path) -> Result<(), Exit> {
    let next = if is_for_backups(file) {
        "Backups under the old key now need an earlier copy of this file. Copy it to every node"
    } else {
        "Copy it to every node and client"
    };
    write(file, &KeySet::one(read(file)?.newest().clone()), next)
}

fn read(file: &Path) -> Result<KeySet<SharedKey>, Exit> {
    if !is_stream(file) {
        return key_file::read_as(file).map_err(Exit::KeyFile);
    }
    let mut bytes = Vec::new();
    let read = std::io::stdin().take(INPUT_SIZE_MAX).read_to_end(&mut bytes);
    read.map_err(|error| Exit::Fatal(format!("standard input cannot be read: {error}")))?;
    let text = text_file::decode(&bytes, None)
        .map_err(|error| Exit::Fatal(format!("standard input holds no key: {error}")))?;
    text.parse().map_err(|error| Exit::Fatal(format!("standard input holds no key: {error}")))
}

/// Replaces the keys of `file`, and prints `next`, the operator's next step.
fn write(file: &Path, keys: &KeySet<SharedKey>, next: &str) -> Result<(), Exit> {
    if is_stream(file) {
        return print(&keys.to_text());
    }
    key_file::replace_text(file, &keys.to_text()).map_err(Exit::KeyFile)?;
    print(&format!("{}: {}. {next}\n", file.display(), describe(keys)))
}

/// Returns whether a file is named as a backup key. The content does not say so, and only the advice depends on it.
fn is_for_backups(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name.to_string_lossy().contains("backup"))
}

fn is_stream(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Returns a new key.
pub(crate) fn random(runtime: &Runtime) -> SharedKey {
    let mut bytes = [0; 32];
    runtime.fill_random(&mut bytes);
    SharedKey::new(bytes)
}

/// Maximum number of bytes read from stdin. Two keys are much shorter.
const INPUT_SIZE_MAX: u64 = 4_096;
