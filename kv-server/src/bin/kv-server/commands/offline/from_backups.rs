//! `kv-server restore --until` and `kv-server backup verify`.
//!
//! The operator types the same `restore` on each machine. The member with the lowest id gets the data, and knows the
//! addresses of the others. These only check the backup and their folders: they get the data from that member when they
//! start, so all members have the same state even if their commands have chosen different moments.

use std::path::Path;

use kv_backup::{Archive, Catalogue, Proof, Reader, Series, Until, holding, prove_and_report};
use kv_client::api::Point;
use kv_client::calendar::rfc3339;
use kv_client::point;
use kv_server::offline;
use kv_server_machine::KvMachine;
use raft_node::machine::StateMachine;
use raft_node::offline::{Founded, describe_restore};
use rpc_core::runtime::Runtime;
use serde::Serialize;

use super::backup_list::{self, catalogues};
use super::guard;
use super::report::{Format, count, print_json};
use crate::config::backup::BackupArgs;
use crate::config::settings::ConfigError;
use crate::config::{FounderArgs, FounderConfig, backup_location};
use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::output::print;
use crate::process::runtime::run;

/// Flags that select a state in the backups.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ChainArgs {
    /// State in the backups: `latest`, a revision, or a time such as 14:02, 2026-03-01T13:02:00Z or '10m ago'
    #[arg(long, value_name = "POINT")]
    until: Option<String>,
    /// Id of the cluster whose backups are meant, or its beginning, as `backup list` shows it. Required if the target has several
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    #[command(flatten)]
    location: BackupArgs,
}

/// Chain that was read without an error.
struct Verified {
    archive: Archive,
    series: Series,
    /// Name of the history, as `--cluster` takes it.
    name: String,
    until: Until,
    proof: Proof,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct VerifiedObject<'a> {
    cluster: String,
    rev: u64,
    time: String,
    snapshot_rev: u64,
    snapshot_keys: u64,
    segments: usize,
    warnings: &'a [String],
}

#[derive(Serialize)]
struct RestoredObject<'a> {
    data: String,
    backup: VerifiedObject<'a>,
    /// These two are `None` for a member that gets its data from the first one.
    cluster: Option<String>,
    rev: Option<u64>,
}

/// Reads all that a restore needs.
pub(super) fn verify(args: ChainArgs, config: Option<String>, format: Format) -> Result<(), Exit> {
    let location = backup_location(args.location.clone(), config)?;
    let verified = run(async |runtime| Verified::find(&runtime, location.archive(&runtime), &args).await)?;
    match format {
        Format::Json => print_json(&verified.object()),
        Format::Simple => print(&verified.text("can be restored")),
    }
}

/// Prepares the data folder of one member of a new cluster.
pub(super) fn restore(args: ChainArgs, new: &FounderArgs, format: Format) -> Result<(), Exit> {
    let location = backup_location(args.location.clone(), new.config());
    let FounderConfig { founder, members, others, first_id, data, format_level_max, .. } =
        guard::load(new, None)?;
    let is_first = founder.id == first_id;
    guard::announce(&data, None)?;
    let location = location?;
    let folder = data_folder::at(&data);
    let unusable = |error| data_folder::failed(&data, error);
    folder.check_vacant().map_err(unusable)?;
    let load = async |runtime: &Runtime, archive: Archive| {
        // Verify first: a damaged backup must not leave a storage behind.
        let verified = Verified::find(runtime, archive, &args).await?;
        if !is_first {
            folder.await_restore().map_err(unusable)?;
            return Ok((verified, None));
        }
        let reader =
            Reader::new(&verified.archive, &verified.proof.chain, verified.until).map_err(unreadable)?;
        let disk = folder.begin_restore().map_err(unusable)?;
        let restored = offline::restore_backup(runtime, reader, &disk, &founder, &others).await;
        let failed = |error| Exit::Start { folder: data.clone(), error };
        let founded = restored.map_err(failed)?;
        let described = describe_restore(&disk, members, |source| {
            source.cluster = Some(verified.series.cluster);
            source.revision = verified.proof.reached.revision;
        });
        described.await.map_err(failed)?;
        folder.finish_restore().map_err(unusable)?;
        Ok((verified, Some(founded)))
    };
    let (mut verified, founded) = run(async |runtime| {
        let archive = location.archive(&runtime);
        // The cluster may still run, as beside a trial restore.
        holding(&archive, load(&runtime, archive.clone())).await
    })?;
    verified.warnings.extend(format_level_max.and_then(passed_hold));
    match format {
        Format::Json => print_json(&RestoredObject {
            data: data.display().to_string(),
            backup: verified.object(),
            cluster: founded.map(|founded| format!("{:032x}", founded.cluster)),
            rev: founded.map(|founded| founded.revision),
        }),
        Format::Simple => print(&restored_text(&verified, &data, founded, first_id)),
    }
}

/// Returns a warning if the restored data is above the level `held`. Backups do not name the level that their records
/// need, so only the highest one is safe for them.
fn passed_hold(held: u8) -> Option<String> {
    let level = KvMachine.level_max();
    (held < level).then(|| {
        format!(
            "format_level_max = {held} does not apply to a restore from the backups: the new cluster has format level \
             {level}, which older versions cannot read. To keep the way back, start no node: set this data aside, and \
             restore with the older version"
        )
    })
}

fn restored_text(verified: &Verified, data: &Path, founded: Option<Founded>, first_id: u64) -> String {
    let data = data.display();
    match founded {
        Some(Founded { cluster, revision, .. }) => format!(
            "{}{data}: first member of the new cluster {cluster:032x}; revisions continue above {revision}\n\
             Start all nodes as usual. The others join by themselves, with empty directories\n",
            verified.text("is restored"),
        ),
        None => format!(
            "{}{data} stays empty: this node gets the data from node {first_id}\n\
             Run this command on node {first_id} before that one starts, then start all nodes as usual. If it is no \
             longer a member, correct `members` on all machines, and restore again\n",
            verified.text("can be restored"),
        ),
    }
}

impl Verified {
    async fn find(runtime: &Runtime, archive: Archive, args: &ChainArgs) -> Result<Self, Exit> {
        let until = parse_until(args.until.as_deref(), runtime.wall_ms())?;
        let all = catalogues(&archive).await?;
        let names: Vec<(u128, String)> = all.iter().map(|it| (it.series.cluster, it.name())).collect();
        let catalogue = select(&archive, all, args.cluster.as_deref())?;
        let series = catalogue.series;
        let name = catalogue.name();
        require_time(&catalogue, until)?;
        let proof = prove_and_report(&archive, catalogue, until).await.map_err(unreadable)?;
        let mut warnings: Vec<String> =
            proof.avoided.iter().map(|problem| format!("{problem}; other pieces take its place")).collect();
        warnings.extend(doubt_about_time(until, &proof));
        let others: Vec<&str> = names
            .iter()
            .filter(|it| it.0 == series.cluster && it.1 != name)
            .map(|it| it.1.as_str())
            .collect();
        if !others.is_empty() {
            warnings.push(format!(
                "this cluster was copied or rolled back, and also has backups as {}. Any of them may be the original's",
                others.join(", ")
            ));
        }
        Ok(Self { archive, series, name, until, proof, warnings })
    }

    fn object(&self) -> VerifiedObject<'_> {
        let Proof { chain, reached, key_count, .. } = &self.proof;
        VerifiedObject {
            cluster: self.name.clone(),
            rev: reached.revision,
            time: rfc3339(reached.time_ms),
            snapshot_rev: chain.full.end.revision,
            snapshot_keys: *key_count,
            segments: chain.segments.len(),
            warnings: &self.warnings,
        }
    }

    fn text(&self, outcome: &str) -> String {
        let VerifiedObject { cluster, rev, time, snapshot_rev, snapshot_keys, segments, warnings } =
            self.object();
        let mut text = format!(
            "revision {rev} of cluster {cluster}, of {time}, {outcome}: a full snapshot with {} at revision \
             {snapshot_rev}, and {} of changes\n",
            count(snapshot_keys, "key"),
            count(segments as u64, "segment"),
        );
        for warning in warnings {
            text.push_str(&format!("warning: {warning}\n"));
        }
        text
    }
}

/// Checks that the backups reach a requested time. After their end, an idle cluster looks like one that could not upload.
fn require_time(catalogue: &Catalogue, until: Until) -> Result<(), Exit> {
    if let Until::TimeMs(time_ms) = until
        && let Some(end_ms) = catalogue.artifacts().map(|artifact| artifact.time_ms).max()
        && time_ms > end_ms
    {
        return Err(Exit::Backups(format!(
            "the backups end at {}, before the requested time, so they lack any later writes. `--until latest` takes \
             their last state",
            rfc3339(end_ms)
        )));
    }
    Ok(())
}

/// Returns a sentence if the users and leases of a state may be older than the requested time.
fn doubt_about_time(until: Until, proof: &Proof) -> Option<String> {
    let Until::TimeMs(time_ms) = until else { return None };
    // The next snapshot has the same revision, and no segment says what has changed before it.
    let full_ms = proof.chain.full.time_ms;
    (proof.chain.segments.is_empty() && full_ms < time_ms).then(|| {
        format!(
            "the keys are those of the requested time, but users and leases are those of {}",
            rfc3339(full_ms)
        )
    })
}

fn parse_until(text: Option<&str>, now_ms: u64) -> Result<Until, ConfigError> {
    let Some(text) = text.filter(|text| *text != "latest") else { return Ok(Until::Latest) };
    match point::parse(text, now_ms) {
        Ok(Point::Revision(revision)) => Ok(Until::Revision(revision)),
        Ok(Point::TimeMs(time_ms)) => Ok(Until::TimeMs(time_ms)),
        Err(problem) => Err(ConfigError::new("until", &format!("cannot be used: {problem}"))),
    }
}

/// Returns the catalogue of the cluster that `id` names, or of the only one.
///
/// The backups cannot tell which of several is the real one: a trial restore looks like a real restore, and an idle
/// cluster uploads nothing.
fn select(archive: &Archive, mut all: Vec<Catalogue>, id: Option<&str>) -> Result<Catalogue, Exit> {
    if all.is_empty() {
        return Err(Exit::Backups(format!("{archive} has no backups")));
    }

    // The name of a cluster is also the beginning of the names of its later histories.
    let prefix = id.unwrap_or_default();
    let is_whole = all.iter().any(|it| it.name() == prefix);
    let is_named =
        |it: &Catalogue| if is_whole { it.name() == prefix } else { it.name().starts_with(prefix) };
    let named: Vec<usize> = (0..all.len()).filter(|index| is_named(&all[*index])).collect();
    let problem = match (&named[..], id) {
        ([only], _) => return Ok(all.swap_remove(*only)),
        ([], _) => format!("{archive} has no backups of a cluster `{prefix}`"),
        (_, Some(_)) => format!("{archive} has backups of several clusters that begin with `{prefix}`"),
        (_, None) => format!("{archive} has backups of several clusters"),
    };
    let list = backup_list::clusters_text(archive, all);
    Err(Exit::Backups(format!("{problem}. Name one of these with --cluster:\n{}", list.trim_end())))
}

fn unreadable(error: kv_backup::Error) -> Exit {
    Exit::Backups(format!("cannot be restored: {error}"))
}
