//! Output of the offline commands: text for people, JSON for scripts (docs/reference/kv-server.md).

use std::collections::BTreeSet;
use std::path::Path;

use kv_client::shell;
use raft_node::disk::real;
use raft_node::offline::{self, Founded, Founder, Inspection, SnapshotSummary};
use raft_node::startup::Ancestry;
use raft_node::status::LogPosition;
use serde::Serialize;

use super::from_etcd::Snapshot;
use crate::process::exit::Exit;
use crate::process::output::print;

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Text for people.
    Simple,
    /// One JSON object.
    Json,
}

/// Result of `restore` or `recover`.
pub(super) struct NewCluster {
    pub(super) founded: Founded,
    /// Sentences about what was not carried over.
    pub(super) notes: Vec<String>,
    /// Lines that tell the operator how to start it.
    pub(super) next_steps: String,
}

#[derive(Serialize)]
struct InspectionObject<'a> {
    data: String,
    id: u64,
    configured: u64,
    incarnation: String,
    cluster: Option<String>,
    vote: VoteObject,
    purged: Option<PositionObject>,
    last_log: Option<PositionObject>,
    committed: Option<PositionObject>,
    applied: Option<PositionObject>,
    rev: u64,
    state_hash: String,
    rows: u64,
    sessions: usize,
    members: Vec<MemberObject<'a>>,
    snapshots: Vec<FileObject<'a>>,
}

#[derive(Serialize)]
struct VoteObject {
    term: u64,
    node: u64,
    committed: bool,
}

#[derive(Serialize)]
struct PositionObject {
    term: u64,
    leader: u64,
    index: u64,
}

#[derive(Serialize)]
struct MemberObject<'a> {
    id: u64,
    address: &'a str,
    voter: bool,
}

#[derive(Serialize)]
struct FileObject<'a> {
    file: &'a str,
    size: Option<u64>,
    rev: Option<u64>,
    error: Option<&'a str>,
}

#[derive(Serialize)]
struct SnapshotObject {
    file: String,
    size: u64,
    cluster: Option<String>,
    applied: Option<PositionObject>,
    rev: u64,
    time_ms: u64,
    rows: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd: Option<EtcdObject>,
}

#[derive(Serialize)]
struct EtcdObject {
    keys: u64,
    leases: u64,
    users: u64,
    roles: u64,
    auth: bool,
    notes: Vec<String>,
}

#[derive(Serialize)]
struct FoundedObject<'a> {
    data: String,
    cluster: String,
    index: u64,
    rev: u64,
    rows: u64,
    notes: &'a [String],
}

/// Returns a line for each key that a salvage has lost, or may have brought back.
pub(super) fn loss_notes(losses: &offline::Losses) -> Vec<String> {
    let mut notes =
        vec![format!("the salvage has lost {} and the history", count(losses.rows.len() as u64, "key"))];
    notes.extend(losses.rows.iter().map(|key| format!("lost key: {}", key.escape_ascii())));
    for version in losses.versions.iter().filter(|version| version.may_be_removal) {
        notes.push(format!(
            "WARNING: revision {} cannot be read. If it deleted a range or a lease whose last key was {}, the other keys are back",
            version.revision,
            version.key.escape_ascii()
        ));
    }
    notes
}

pub(super) fn inspection(data: &Path, inspection: &Inspection, format: Format) -> Result<(), Exit> {
    match format {
        Format::Json => print_json(&object(data, inspection)),
        Format::Simple => print(&described(data, inspection)),
    }
}

/// Prints the data that `recover` would keep of a folder, and the data that may be lost.
pub(super) fn recovery(data: &Path, inspection: &Inspection, format: Format) -> Result<(), Exit> {
    if format == Format::Json {
        return print_json(&object(data, inspection));
    }
    let Inspection { id, state, last_log, committed, .. } = inspection;
    let mut text = described(data, inspection);
    let end = last_log.map_or(0, |last| last.index);
    let others: Vec<u64> =
        state.members.iter().map(|(member, ..)| *member).filter(|member| member != id).collect();
    let known = (*committed).max(state.applied).map_or(0, |known| known.index);
    text.push_str(&format!("\nA new cluster would start with all of it, up to log index {end}.\n"));
    if end > known {
        text.push_str(&format!(
            "Entries after index {known} may never have been committed; they would count as committed.\n"
        ));
    }
    text.push_str("These would be lost:\n");
    if !others.is_empty() {
        text.push_str(&format!(
            "  writes after index {end} that only members {others:?} hold, even if they were committed\n"
        ));
    }
    if end > known {
        text.push_str("  the history, if an entry that may not have been committed changes a key\n");
    }
    text.push_str("  all sessions: the outcomes of their tokens could not be resolved\n");
    text.push_str(CHOICE);
    print(&text)
}

/// Prints the last log entry that a salvage would apply.
pub(super) fn salvage(data: &Path, last_log: Option<LogPosition>, format: Format) -> Result<(), Exit> {
    let data = data.display().to_string();
    if format == Format::Json {
        return print_json(&serde_json::json!({ "data": data, "last_log": last_log.map(position) }));
    }
    let (index, term) = last_log.map_or((0, 0), |last| (last.index, last.term));
    print(&format!("{data}: the log ends at index {index} (term {term})\n{CHOICE}"))
}

/// End of the report of a dry run.
const CHOICE: &str = "Choose the directory whose log ends last: the highest term, then the highest index.\nNothing was changed.\n";

pub(super) fn snapshot(file: &Path, summary: &SnapshotSummary, format: Format) -> Result<(), Exit> {
    let SnapshotSummary { size, cluster, applied, revision, time_ms, rows } = summary;
    match format {
        Format::Json => print_json(&SnapshotObject {
            file: file.display().to_string(),
            size: *size,
            cluster: cluster.map(hex),
            applied: applied.map(position),
            rev: *revision,
            time_ms: *time_ms,
            rows: *rows,
            etcd: None,
        }),
        Format::Simple => print(&format!(
            "{}: complete; {size} bytes, {}, all writes of cluster {} up to revision {revision}\n",
            file.display(),
            count(*rows, "row"),
            cluster.map_or_else(|| "none".to_owned(), hex),
        )),
    }
}

pub(super) fn etcd_snapshot(file: &Path, snapshot: &Snapshot, format: Format) -> Result<(), Exit> {
    let Snapshot { size, revision, users, .. } = snapshot;
    let mut etcd = EtcdObject {
        keys: snapshot.key_count,
        leases: snapshot.leases.len() as u64,
        users: users.user_count() as u64,
        roles: users.role_count() as u64,
        auth: users.is_on(),
        notes: snapshot.notes.clone(),
    };
    if users.own_password_count() > 0 {
        let passwords = count(users.own_password_count() as u64, "password");
        etcd.notes
            .push(format!("it has {passwords} that `kv-server restore` keeps, but that etcd cannot check"));
    }
    match format {
        Format::Json => print_json(&SnapshotObject {
            file: file.display().to_string(),
            size: *size,
            cluster: None,
            applied: None,
            rev: *revision,
            time_ms: 0,
            rows: etcd.keys + etcd.leases + etcd.users + etcd.roles,
            etcd: Some(etcd),
        }),
        Format::Simple => print(&format!(
            "{}: complete; {size} bytes in the format of etcd at revision {revision}: {}, {}, {}, {}; \
             authentication is {}\n{}",
            file.display(),
            count(etcd.keys, "key"),
            count(etcd.leases, "lease"),
            count(etcd.users, "user"),
            count(etcd.roles, "role"),
            if etcd.auth { "on" } else { "off" },
            note_lines(&etcd.notes),
        )),
    }
}

/// Returns what an operator must know about the import of a snapshot of etcd.
pub(super) fn import_notes(snapshot: &Snapshot, has_key_file: bool) -> Vec<String> {
    let mut notes = snapshot.notes.clone();
    if snapshot.users.is_on() && !has_key_file {
        let advice =
            "authentication is on, so only the HTTP port serves clients unless the nodes run with --key-file";
        notes.push(advice.to_owned());
    }
    notes
}

/// Returns a note if the settings list other members than a recovered folder had. Settings are not updated when members
/// are added or removed.
pub(super) fn other_members(old: &Inspection, founder: &str, others: &[String]) -> Option<String> {
    let had: BTreeSet<&str> = old.state.members.iter().map(|(_, address, _)| address.as_str()).collect();
    let listed: BTreeSet<&str> = others.iter().map(String::as_str).chain([founder]).collect();
    // Without others, the members come from a pattern, or a single node is wanted.
    if others.is_empty() || had == listed {
        return None;
    }
    let [had, listed] = [had, listed].map(|addresses| Vec::from_iter(addresses).join(", "));
    Some(format!(
        "the old cluster had the members {had}, but the settings list {listed}. If that list is outdated, correct \
         `members` on all machines before you start them"
    ))
}

pub(super) fn note_lines(notes: &[String]) -> String {
    notes.iter().map(|note| format!("Note: {note}\n")).collect()
}

/// Returns the steps after the restore of one member. Most operators restore all, and then have nothing to add.
pub(super) fn after_restore(others: &[String]) -> String {
    if others.is_empty() {
        return String::new();
    }
    "When all members are restored from this snapshot, start them as usual. They become one cluster.\n\
     A member that you start empty instead logs the command that adds it.\n"
        .to_owned()
}

/// Returns the steps after a recovery, which leaves the other members empty.
pub(super) fn after_recovery(founder: &Founder, others: &[String], key_file: Option<&Path>) -> String {
    if others.is_empty() {
        return String::new();
    }
    let key = if key_file.is_none() { " (with --key-file if the cluster uses a key)" } else { "" };
    let mut text =
        format!("Start all members as usual, the others without their old data. Then add those{key}:\n");
    let client = shell::command_line("kv-client", &founder.address, key_file);
    for other in others {
        text.push_str(&format!("  {client} member add {}\n", shell::quote(other)));
    }
    text
}

pub(super) fn founded(data: &Path, new: &NewCluster, format: Format) -> Result<(), Exit> {
    let NewCluster { founded, notes, next_steps } = new;
    let Founded { cluster, index, revision, rows } = *founded;
    match format {
        Format::Json => print_json(&FoundedObject {
            data: data.display().to_string(),
            cluster: hex(cluster),
            index,
            rev: revision,
            rows,
            notes,
        }),
        Format::Simple => {
            let mut text = format!(
                "{}: first member of the new cluster {}; {}, revisions continue above {revision}\n",
                data.display(),
                hex(cluster),
                count(rows, "row"),
            );
            text.push_str(&note_lines(notes));
            text.push_str(next_steps);
            print(&text)
        }
    }
}

fn ancestry(data: &Path) -> Option<Ancestry> {
    offline::ancestry(&*real::files(&data.join("files")))
}

fn described(data: &Path, inspection: &Inspection) -> String {
    let Inspection {
        id,
        configured,
        incarnation,
        cluster,
        vote,
        purged,
        last_log,
        committed,
        state,
        snapshots,
    } = inspection;
    let at = |position: &Option<LogPosition>| match position {
        Some(LogPosition { term, index, .. }) => format!("index {index} (term {term})"),
        None => "nothing".to_owned(),
    };
    let members: Vec<String> = state
        .members
        .iter()
        .map(|(id, address, voter)| format!("{id}={address}{}", if *voter { "" } else { " (learner)" }))
        .collect();
    let snapshots: Vec<String> = snapshots
        .iter()
        .map(|(name, read)| match read {
            Ok(summary) => format!("{name} (revision {}, {} bytes)", summary.revision, summary.size),
            Err(error) => format!("{name} ({error})"),
        })
        .collect();
    let or_none = |list: Vec<String>| if list.is_empty() { "none".to_owned() } else { list.join(", ") };
    let origin = ancestry(data).map_or_else(|| "not known".to_owned(), |ancestry| ancestry.to_string());
    let made_as = if id == configured { String::new() } else { format!(", --id {configured}") };
    let vote = match (vote.term, vote.committed) {
        (0, _) => "none".to_owned(),
        (term, true) => format!("term {term}, for node {}, which was elected", vote.node),
        (term, false) => format!("term {term}, for node {}", vote.node),
    };
    format!(
        "{}: verified\n\
         node         {id}{made_as}, incarnation {}\n\
         cluster      {}\n\
         origin       {origin}\n\
         vote         {vote}\n\
         log          last entry: {}; committed: {}; removed up to: {}\n\
         state        {}, revision {}, {}, {}\n\
         state hash   {}\n\
         members      {}\n\
         snapshots    {}\n",
        data.display(),
        hex(*incarnation),
        cluster.map_or_else(|| "none yet".to_owned(), hex),
        at(last_log),
        at(committed),
        at(purged),
        at(&state.applied),
        state.revision,
        count(state.rows, "row"),
        count(state.sessions as u64, "session"),
        hex(state.state_hash),
        or_none(members),
        or_none(snapshots),
    )
}

fn object<'a>(data: &Path, inspection: &'a Inspection) -> InspectionObject<'a> {
    let Inspection { vote, state, .. } = inspection;
    let member =
        |(id, address, voter): &'a (u64, String, bool)| MemberObject { id: *id, address, voter: *voter };
    let file = |(name, read): &'a (String, Result<SnapshotSummary, String>)| FileObject {
        file: name,
        size: read.as_ref().ok().map(|summary| summary.size),
        rev: read.as_ref().ok().map(|summary| summary.revision),
        error: read.as_ref().err().map(String::as_str),
    };
    InspectionObject {
        data: data.display().to_string(),
        id: inspection.id,
        configured: inspection.configured,
        incarnation: hex(inspection.incarnation),
        cluster: inspection.cluster.map(hex),
        vote: VoteObject { term: vote.term, node: vote.node, committed: vote.committed },
        purged: inspection.purged.map(position),
        last_log: inspection.last_log.map(position),
        committed: inspection.committed.map(position),
        applied: state.applied.map(position),
        rev: state.revision,
        state_hash: hex(state.state_hash),
        rows: state.rows,
        sessions: state.sessions,
        members: state.members.iter().map(member).collect(),
        snapshots: inspection.snapshots.iter().map(file).collect(),
    }
}

fn position(position: LogPosition) -> PositionObject {
    let LogPosition { term, leader, index } = position;
    PositionObject { term, leader, index }
}

/// Returns a number of things in words: `1 row`, `2 rows`.
pub(super) fn count(number: u64, thing: &str) -> String {
    format!("{number} {thing}{}", if number == 1 { "" } else { "s" })
}

fn hex(id: u128) -> String {
    format!("{id:032x}")
}

pub(super) fn print_json(object: &impl Serialize) -> Result<(), Exit> {
    let json = serde_json::to_string(object).map_err(|error| Exit::Output(error.into()))?;
    print(&format!("{json}\n"))
}
