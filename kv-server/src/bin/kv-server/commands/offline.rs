//! Commands for the data folder of a stopped node (`inspect`, `restore`, `recover`) for a snapshot file (`verify`), and
//! for backups (`backup`).

use std::io::{Read, Seek as _};
use std::path::{Path, PathBuf};

use clap::Args;
use kv_server::offline;
use kv_server::server::StartError;
use raft_node::disk::real::Original;
use raft_node::offline::{Inspection, SnapshotStream, SnapshotSummary, describe_restore, verify_stream};

use self::from_backups::ChainArgs;
use self::from_etcd::{ChecksumArgs, Snapshot};
use self::report::{Format, NewCluster};
use self::source::{Source, failed};
use crate::config::backup::BackupArgs;
use crate::config::{FounderArgs, FounderConfig};
use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::runtime::run;

mod backup_list;
mod findings;
mod from_backups;
pub(crate) mod from_etcd;
pub(crate) mod guard;
pub(crate) mod hand_back;
pub(crate) mod read_only;
mod report;
pub(crate) mod set_aside;
mod source;
mod unpack;

/// Flags of `kv-server inspect`.
#[derive(Clone, Debug, Args)]
pub(crate) struct InspectArgs {
    /// Data directory of a stopped node
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// Output format; docs/reference/kv-server.md describes the JSON
    #[arg(long, value_enum, default_value_t = Format::Simple)]
    output: Format,
}

/// Flags of `kv-server verify`.
#[derive(Clone, Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Snapshot file, as for `restore`; `-` reads stdin
    #[arg(required_unless_present_any = ["until", "backup_to", "config"])]
    #[arg(conflicts_with_all = ["until", "backup_to", "config"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    checksum: ChecksumArgs,
    #[command(flatten)]
    backups: ChainArgs,
    /// TOML file of `run`, for the place of the backups
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
    /// Output format; docs/reference/kv-server.md describes the JSON
    #[arg(long, value_enum, default_value_t = Format::Simple)]
    output: Format,
}

/// Flags of `kv-server restore`.
#[derive(Clone, Debug, Args)]
#[command(group = clap::ArgGroup::new("source").args(["file", "until"]).required(true))]
pub(crate) struct RestoreArgs {
    /// Snapshot file from `kv-client snapshot save`, or of etcd 3.4 to 3.7 from `etcdctl snapshot save` or
    /// `member/snap/db`. It may be packed with gzip or zip; `-` reads stdin. What is packed or comes from a pipe is
    /// first copied to the disk of the data directory, and verified there. Without it, --until selects a backup
    #[arg(conflicts_with_all = ["cluster", "backup_to"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    checksum: ChecksumArgs,
    #[command(flatten)]
    backups: ChainArgs,
    #[command(flatten)]
    new: FounderArgs,
    /// Output format; docs/reference/kv-server.md describes the JSON
    #[arg(long, value_enum, default_value_t = Format::Simple)]
    output: Format,
}

/// Flags of `kv-server recover`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Data directory of a member of the lost cluster; it is not changed
    #[arg(value_name = "DIR")]
    from: PathBuf,
    /// Only show what would be recovered and what may be lost
    #[arg(long)]
    dry_run: bool,
    /// Recover a damaged directory: leave out the keys whose values cannot be read, and list them. Drops the history
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    new: FounderArgs,
    /// Output format; docs/reference/kv-server.md describes the JSON
    #[arg(long, value_enum, default_value_t = Format::Simple)]
    output: Format,
}

/// Subcommands of `kv-server backup`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum BackupVerb {
    /// Show the revisions and times that can be restored
    List {
        #[command(flatten)]
        location: BackupArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Download and check all that a restore needs, without restoring it
    Verify {
        #[command(flatten)]
        backups: ChainArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
}

/// Flags of all subcommands of `kv-server backup`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CommonArgs {
    /// TOML file of `run`, for the place of the backups
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
    /// Output format; docs/reference/kv-server.md describes the JSON
    #[arg(long, value_enum, default_value_t = Format::Simple)]
    output: Format,
}

/// Lists or verifies backups.
pub(crate) fn backup(verb: BackupVerb) -> Result<(), Exit> {
    match verb {
        BackupVerb::List { location, common } => backup_list::list(location, common.config, common.output),
        BackupVerb::Verify { backups, common } => from_backups::verify(backups, common.config, common.output),
    }
}

/// Verifies a data folder and prints a summary of its content.
pub(crate) fn inspect(args: InspectArgs) -> Result<(), Exit> {
    let InspectArgs { data, output } = args;
    let inspection = look(&data)?;
    report::inspection(&data, &inspection, output)
}

/// Verifies a snapshot file and prints a summary of its content.
pub(crate) fn verify(args: VerifyArgs) -> Result<(), Exit> {
    let VerifyArgs { file, checksum, backups, config, output } = args;
    let Some(file) = file else { return from_backups::verify(backups, config, output) };
    let source = Source::open(&file, &std::env::temp_dir())?;
    let name = source.name.clone();
    if source.is_etcd {
        let snapshot = Snapshot::open(source.into_file()?, checksum).map_err(|error| failed(&name, error))?;
        return report::etcd_snapshot(&name, &snapshot, output);
    }
    let summary = run(async |_| verified(&name, source.into_reader()).await)?;
    report::snapshot(&name, &summary, output)
}

/// Creates the data folder of the first member of a new cluster from a snapshot.
pub(crate) fn restore(args: RestoreArgs) -> Result<(), Exit> {
    let RestoreArgs { file, checksum, backups, new, output } = args;
    let Some(file) = file else { return from_backups::restore(backups, &new, output) };
    let FounderConfig { founder, members, others, data, key_file, .. } = guard::load(&new, None)?;
    // Only root may be able to read the file.
    let source = Source::open(&file, &data);
    guard::announce(&data, None)?;
    if file == Path::new("latest") && !file.exists() {
        return Err(Exit::Arguments(
            "there is no file `latest`; for the newest backup, use --until latest".to_owned(),
        ));
    }
    let source = source?;
    let name = source.name.clone();
    let is_etcd = source.is_etcd;
    let mut file = source.into_file()?;
    let mut notes = Vec::new();
    let founded = run(async |runtime| {
        // Verify first: a damaged snapshot must not leave a storage behind.
        let copy = file.try_clone().map_err(|error| failed(&name, error))?;
        let from_etcd = if is_etcd {
            let snapshot = Snapshot::open(copy, checksum).map_err(|error| failed(&name, error))?;
            notes = report::import_notes(&snapshot, key_file.is_some());
            Some(snapshot)
        } else {
            verified(&name, copy).await?;
            file.rewind().map_err(|error| failed(&name, error))?;
            None
        };
        let folder = data_folder::at(&data);
        let disk = folder.begin_restore().map_err(|error| data_folder::failed(&data, error))?;
        let imported = from_etcd.as_ref().map(Snapshot::source);
        let restored = match from_etcd {
            Some(snapshot) => snapshot.import(&runtime, &disk, &founder).await,
            None => offline::restore_stream(&runtime, stream(&name, file), &disk, &founder).await,
        };
        let failed = |error| Exit::Start { folder: data.clone(), error };
        let founded = restored.map_err(failed)?;
        describe_restore(&disk, members, |source| *source = imported.unwrap_or(*source))
            .await
            .map_err(failed)?;
        // A script that moves only `member/` into place must cause a refusal, and not an empty node.
        folder.mark(&runtime);
        folder.finish_restore().map_err(|error| data_folder::failed(&data, error))?;
        Ok(founded)
    })?;
    let next_steps = report::after_restore(&others);
    report::founded(&data, &NewCluster { founded, notes, next_steps }, output)
}

/// Creates the data folder of the first member of a new cluster from that of a member of a lost cluster.
pub(crate) fn recover(args: RecoverArgs) -> Result<(), Exit> {
    let RecoverArgs { from, dry_run, salvage, new, output } = args;
    if dry_run && salvage {
        return preview_salvage(&from, output);
    }
    if dry_run {
        let inspection = look(&from)?;
        set_aside::check_source(&from, None)?;
        return report::recovery(&from, &inspection, output);
    }
    let FounderConfig { founder, others, data, key_file, .. } = guard::load(&new, Some(&from))?;
    guard::announce(&data, Some(&from))?;
    data_folder::refuse_etcd(&from)?;
    set_aside::check_source(&from, Some(&data))?;
    let mut notes = Vec::new();
    let mut original = Original::lock(&from)?;
    if salvage && original.give_up_lost_mark() {
        notes.push("WARNING: the file SYNCED is lost. If the end of the journal is damaged too, the last writes are missing.".to_owned());
    }
    let founded = read_only::with_copy_of(original, &from, async |runtime, old| {
        let folder = data_folder::at(&data);
        let disk = folder.begin_restore().map_err(|error| data_folder::failed(&data, error))?;
        let recovered = if salvage {
            offline::salvage(runtime, old, &disk, &founder).await.map(|(founded, losses)| {
                notes.extend(report::loss_notes(&losses));
                founded
            })
        } else {
            offline::recover(runtime, old, &disk, &founder).await
        };
        let founded = recovered.map_err(|error| match error {
            StartError::Damaged(what) if salvage => beyond_salvage(&from, &what),
            error => Exit::Start { folder: from.clone(), error },
        })?;
        folder.finish_restore().map_err(|error| data_folder::failed(&data, error))?;
        Ok(founded)
    })?;

    // The recovery is complete, even if this look fails.
    let old = look(&from).ok();
    notes.extend(old.and_then(|old| report::other_members(&old, &founder.address, &others)));
    let next_steps = report::after_recovery(&founder, &others, key_file.as_deref());
    report::founded(&data, &NewCluster { founded, notes, next_steps }, output)
}

/// Prints where the log of a damaged folder ends, so that an operator can choose among several.
fn preview_salvage(from: &Path, output: Format) -> Result<(), Exit> {
    data_folder::refuse_etcd(from)?;
    let mut original = Original::lock(from)?;
    original.give_up_lost_mark();
    let last_log = read_only::with_copy_of(original, from, async |runtime, copy| {
        raft_node::offline::salvageable_end(runtime, copy).map_err(|error| match error {
            StartError::Damaged(what) => beyond_salvage(from, &what),
            error => Exit::Start { folder: from.to_owned(), error },
        })
    })?;
    report::salvage(from, last_log, output)
}

fn beyond_salvage(folder: &Path, what: &str) -> Exit {
    Exit::Fatal(format!("{} cannot be salvaged: {what}. Restore a backup", folder.display()))
}

async fn verified(name: &Path, snapshot: impl Read + Send + 'static) -> Result<SnapshotSummary, Exit> {
    verify_stream(stream(name, snapshot)).await.map_err(|error| failed(name, error))
}

fn stream(name: &Path, snapshot: impl Read + Send + 'static) -> SnapshotStream {
    SnapshotStream::new(name.display().to_string(), snapshot)
}

fn look(folder: &Path) -> Result<Inspection, Exit> {
    data_folder::refuse_etcd(folder)?;
    read_only::with_copy(folder, async |runtime, disk| {
        let inspected = offline::inspect(runtime, disk).await;
        inspected.map_err(|error| match error {
            StartError::Damaged(_) => Exit::Unrepaired { folder: folder.to_owned(), error },
            error => Exit::Start { folder: folder.to_owned(), error },
        })
    })
}
