//! `top`, `slow`

use std::time::Duration;

use clap::Args;
use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};
use futures_util::future::join_all;
use indicatif::{HumanBytes, HumanCount};
use kv_client::api::{KvNodeClient, LoadCounts, Roster, Timing};
use kv_client::load::{ClusterLoad, Missing, SlowReport, TopReport};
use kv_client::survey::{Description, Survey};
use kv_client::{Refusal, terminal};
use rpc_core::rpc::CallError;

use super::status::attendance::Attendance;
use super::status::roster;
use crate::cli::common::context::Context;
use crate::cli::common::{names, nodes};
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// Show the busiest clients and prefixes of the last minute
///
/// Adds up the requests at all members and ports. Needs the role root.
#[derive(Debug, Args)]
pub(crate) struct Top {}

/// Show where requests spent their time in the last minute, and name a slow member
///
/// Asks all members. Needs the role root.
#[derive(Debug, Args)]
pub(crate) struct Slow {}

impl Top {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let printed = ask(context).await.and_then(|Answers { load, roster, .. }| match context.format {
            Format::Json => print_json(&load.top()),
            Format::Simple => print_line(&top_text(&load.top(), &roster)),
        });
        printed.err().unwrap_or(Exit::Done)
    }
}

impl Slow {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let printed = ask(context).await.and_then(|Answers { load, cluster, roster }| {
            let report = load.slow(&roster).beside(&cluster, &roster);
            match context.format {
                Format::Json => print_json(&report),
                Format::Simple => print_line(&slow_text(&report, &roster)),
            }
        });
        printed.err().unwrap_or(Exit::Done)
    }
}

struct Answers {
    load: ClusterLoad,
    cluster: Description,
    roster: Roster,
}

/// Asks all members for their last minute. Fails if none gives it.
async fn ask(context: &Context) -> Result<Answers, Exit> {
    let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
    let found = nodes::find(context, timeout).await;
    if found.iter().all(|node| node.answer.is_err()) {
        return Err(context.fail(Exit::NotApplied, "unreachable", context.silence()));
    }

    let roster = roster::ask(context, &found, timeout).await;
    let found: Vec<_> = Attendance::new(&found, &roster).nodes().collect();

    let deadline = context.runtime.now() + timeout;
    let mut calls = Vec::new();
    for node in &found {
        calls.push(async move {
            // A silent node is not asked again, because that would take as long as the first time.
            node.answer.as_ref().map_err(String::clone)?;
            let address = nodes::address(&context.client, &context.runtime, &node.name, deadline).await;
            let member: KvNodeClient = context.client.service(address.map_err(|why| format!("{why:#}"))?);
            Ok::<_, String>(member.last_minute().deadline(deadline).await)
        });
    }
    let answers = join_all(calls).await;

    let mut load = ClusterLoad::default();
    let mut refusal = None;
    for (node, answer) in found.iter().zip(answers) {
        if let Ok(Err(CallError::Method(error))) = &answer {
            refusal = Some(Refusal::Node(error.clone()));
        }
        match answer {
            Ok(answer) => load.add_answer(node.name.clone(), answer),
            Err(reason) => load.missing.push(Missing { address: node.name.clone(), reason }),
        }
    }
    if !load.members.is_empty() {
        let cluster = Survey::new(found.iter().filter_map(|node| node.answer.as_ref().ok())).describe();
        return Ok(Answers { load, cluster, roster });
    }
    Err(match refusal {
        Some(refusal) => context.refused("cannot read the load", &refusal),
        None => {
            let reasons: Vec<_> = load.missing.iter().map(|missing| missing_line(missing, &roster)).collect();
            context.fail(Exit::NotApplied, "unsupported", reasons.join("; "))
        }
    })
}

fn top_text(report: &TopReport, roster: &Roster) -> String {
    let mut clients = table(&[
        "client",
        "requests",
        "refused",
        "read",
        "written",
        "watches",
        "wait sets",
        "slots",
        "seen at",
    ]);
    for client in &report.clients {
        let mut row = counts_row(&client.client, &client.counts);
        row.extend(
            [client.watches, client.wait_sets, client.wait_slots].map(|count| HumanCount(count).to_string()),
        );
        row.push(shown(&client.address));
        clients.add_row(row);
    }
    clients.add_row(counts_row("all, in the last minute", &report.total));

    let mut prefixes = table(&["prefix", "requests", "refused", "read", "written"]);
    for prefix in &report.prefixes {
        prefixes.add_row(counts_row(&prefix.prefix, &prefix.counts));
    }

    let mut parts = vec![clients.trim_fmt(), prefixes.trim_fmt()];
    parts.extend(report.missing.iter().map(|missing| missing_line(missing, roster)));
    parts.join("\n\n")
}

fn counts_row(name: &str, counts: &LoadCounts) -> Vec<String> {
    vec![
        shown(name),
        HumanCount(counts.requests).to_string(),
        HumanCount(counts.refused).to_string(),
        HumanBytes(counts.read_bytes).to_string(),
        HumanBytes(counts.written_bytes).to_string(),
    ]
}

fn slow_text(report: &SlowReport, roster: &Roster) -> String {
    let first = if report.names.is_empty() { "node" } else { "member" };
    let mut members =
        table(&[first, "read", "write", "admission", "forward", "sync", "round trip", "apply", "processor"]);
    for member in &report.members {
        let trip = report.members.iter().flat_map(|it| &it.round_trips).find(|trip| trip.to == member.id);
        let name = report.names.get(&member.id).cloned().unwrap_or_else(|| member.id.to_string());
        members.add_row([
            format!("{name}{}", if member.leader { " leader" } else { "" }),
            timing_cell(member.read),
            timing_cell(member.write),
            timing_cell(member.admission),
            timing_cell(member.forward),
            timing_cell(member.sync),
            trip.map_or_else(|| "-".to_owned(), |trip| milliseconds(trip.time_us)),
            timing_cell(member.apply),
            timing_cell(member.processor),
        ]);
    }

    let mut parts =
        vec!["Mean (and longest) times of the last minute, in ms:".to_owned(), members.trim_fmt()];
    parts.extend(report.missing.iter().map(|missing| missing_line(missing, roster)));
    parts.push(shown(&report.verdict.message));
    parts.join("\n\n")
}

fn timing_cell(timing: Timing) -> String {
    if timing.count == 0 {
        return "-".to_owned();
    }
    format!("{} ({})", milliseconds(timing.mean_us), timing.max_us.div_ceil(1_000))
}

fn milliseconds(time_us: u64) -> String {
    format!("{:.1}", time_us as f64 / 1_000.0)
}

/// Returns a table with names in its first column, and numbers in the others.
fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(header.to_vec());
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

fn missing_line(missing: &Missing, roster: &Roster) -> String {
    shown(&format!("{} is not included: {}", names::address(roster, &missing.address), missing.reason))
}

fn shown(text: &str) -> String {
    terminal::line(text.as_bytes()).into_owned()
}
