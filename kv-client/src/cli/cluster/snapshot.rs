//! `snapshot save FILE`

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use kv_client::api::{KvClusterClient, KvError, SnapshotOffer, SnapshotPart};
use kv_client::shell::no_store;
use rpc_core::endpoint::Lane;
use rpc_core::rpc::{CallError, Code};
use rpc_core::runtime::Instant;
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::nodes;
use crate::cli::io::output::{json, note, print_line};
use crate::cli::{Exit, Format};

/// Save snapshots of all keys and values
#[derive(Debug, Args)]
pub(crate) struct Snapshot {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Save(Save),
}

/// Save a snapshot while the cluster keeps running. It holds every write that was answered before
///
/// `kv-server verify` checks it, `kv-server restore` makes a new cluster from it.
#[derive(Debug, Args)]
struct Save {
    /// File to write, `-` for stdout. An existing file is not overwritten
    file: PathBuf,
}

#[derive(Debug, Serialize)]
struct SavedObject {
    file: String,
    size: u64,
    index: u64,
    rev: u64,
}

impl Snapshot {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let Verb::Save(Save { file }) = self.verb;
        let deadline = context.runtime.now() + context.client_with_default(TIMEOUT_DEFAULT).timeout();
        let is_stdout = file.as_os_str() == "-";
        let saved = if is_stdout {
            write_to_stdout(context, deadline).await
        } else {
            save(context, &file, deadline).await
        };
        match saved {
            Ok(offer) => tell(context, &file, is_stdout, &offer),
            Err(failed) => {
                let (exit, code, why) = match failed {
                    Failed::Here(why) => (Exit::Failure, "file", why),
                    Failed::Denied(why) => (Exit::Denied, "denied", why),
                    Failed::There(why) => (Exit::NotApplied, "unavailable", why),
                };
                let message = format!("not saved: {why}");
                // The reader of stdout expects a snapshot, not JSON.
                if is_stdout { exit.because(message) } else { context.fail(exit, code, message) }
            }
        }
    }
}

/// Prints the result: to stderr if the snapshot went to stdout.
fn tell(context: &Context, file: &Path, is_stdout: bool, offer: &SnapshotOffer) -> Exit {
    let SnapshotOffer { size, index, revision, .. } = *offer;
    let name = if is_stdout { "stdout".to_owned() } else { file.display().to_string() };
    let line = match context.format {
        Format::Json => json(&SavedObject { file: name, size, index, rev: revision }),
        Format::Simple if context.quiet => return Exit::Done,
        Format::Simple => Ok(format!("{name}: {size} bytes, every write up to revision {revision}")),
    };
    let printed = match (line, context.format) {
        (Ok(line), Format::Json) if is_stdout => {
            // For programs: without the prefix with the program's name.
            let _ = writeln!(io::stderr(), "{line}");
            Ok(())
        }
        (Ok(line), Format::Simple) if is_stdout => {
            note(line);
            Ok(())
        }
        (Ok(line), _) => print_line(&line),
        (Err(exit), _) => Err(exit),
    };
    printed.err().unwrap_or(Exit::Done)
}

/// Reason why no snapshot was saved.
enum Failed {
    /// The file cannot be written.
    Here(String),
    /// The user has no right to it.
    Denied(String),
    /// No node sent a snapshot.
    There(String),
}

async fn write_to_stdout(context: &Context, deadline: Instant) -> Result<SnapshotOffer, Failed> {
    let mut stdout = io::stdout();
    if stdout.is_terminal() {
        return Err(Failed::Here("stdout is a terminal: redirect it to a file or a pipe".to_owned()));
    }
    let (node, offer) = offered(context, deadline).await?;
    receive(&node, &offer, &mut stdout, deadline).await?;
    stdout.flush().map_err(|error| Failed::Here(format!("cannot write to stdout: {error}")))?;
    Ok(offer)
}

async fn save(context: &Context, file: &Path, deadline: Instant) -> Result<SnapshotOffer, Failed> {
    let here = |what: &dyn std::fmt::Display| Failed::Here(format!("{}: {what}", file.display()));
    if file.exists() || file.is_symlink() {
        return Err(here(&"it exists already"));
    }
    let (node, offer) = offered(context, deadline).await?;
    // The suffix marks the file as incomplete until it is finished. It contains all data, so only its owner
    // may read it.
    let mut part = file.as_os_str().to_owned();
    part.push(".part");
    let part = PathBuf::from(part);
    let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part);
    let mut out = created.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failed::Here(format!("{}: another command writes it; if none does, remove it", part.display()))
        }
        _ => Failed::Here(format!("{}: {error}", part.display())),
    })?;
    let part = Part(part);
    receive(&node, &offer, &mut out, deadline).await?;
    out.sync_all().and_then(|()| publish(part, file)).map_err(|error| here(&error))?;
    Ok(offer)
}

/// Incomplete file. It is removed with this value, also if a signal ends the command.
struct Part(PathBuf);

impl Drop for Part {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Returns the first node, in the order of the endpoints, that makes a snapshot. Begins with one that reaches a quorum.
async fn offered(context: &Context, deadline: Instant) -> Result<(KvClusterClient, SnapshotOffer), Failed> {
    let mut refused = Vec::new();
    let (before, rest) = context.client.endpoints().split_at(nodes::best_endpoint(context).await);
    for endpoint in rest.iter().chain(before) {
        let name = endpoint.as_str();
        let node = match nodes::address(&context.client, &context.runtime, name, deadline).await {
            Ok(address) => KvClusterClient::new(context.remote(address)),
            Err(why) => {
                refused.push(format!("{name}: {why:#}"));
                continue;
            }
        };
        match node.snapshot().deadline(deadline).await {
            Ok(offer) => return Ok((node, offer)),
            Err(CallError::Method(error @ KvError::Denied { .. })) => {
                return Err(Failed::Denied(error.to_string()));
            }
            Err(CallError::Rpc(error)) if error.code == Code::MethodNotFound => refused.push(no_store(name)),
            Err(error) => refused.push(format!("{name}: {error}")),
        }
    }
    Err(Failed::There(if context.is_answered() { refused.join("; ") } else { context.silence() }))
}

async fn receive(
    node: &KvClusterClient,
    offer: &SnapshotOffer,
    out: &mut impl Write,
    deadline: Instant,
) -> Result<(), Failed> {
    let (mut offset, mut crc) = (0, 0);
    while offset < offer.size {
        let part = SnapshotPart { name: offer.name.clone(), offset };
        let part = node.snapshot_part(part).lane(Lane::Bulk).deadline(deadline).await;
        let bytes = part.map_err(|error| Failed::There(error.to_string()))?.bytes;
        if bytes.is_empty() || bytes.len() as u64 > offer.size - offset {
            return Err(Failed::There("the node sent another number of bytes than it offered".to_owned()));
        }
        out.write_all(&bytes).map_err(|error| Failed::Here(format!("cannot write: {error}")))?;
        crc = crc32c::crc32c_append(crc, &bytes);
        offset += bytes.len() as u64;
    }
    if crc == offer.crc {
        Ok(())
    } else {
        Err(Failed::There("the checksum of the received data does not match".to_owned()))
    }
}

/// Renames a file durably, unless the final name already exists.
fn publish(part: Part, file: &Path) -> io::Result<()> {
    fs::hard_link(&part.0, file)?;
    drop(part);
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or_else(|| Path::new(".")))?.sync_all()
}

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);
