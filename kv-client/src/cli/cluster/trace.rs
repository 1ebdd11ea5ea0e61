//! `trace ID`

use std::time::Duration;

use clap::Args;
use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};
use kv_client::api::{KvNodeClient, TraceRequest, TraceSpan, TraceSplit, TraceStep, Traced};
use kv_client::json::trace_id_text;
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::nodes::{self, NodeAnswer};
use crate::cli::io::output::{print_json, print_line};
use crate::cli::io::trace_id::parse_id;
use crate::cli::{Exit, Format};

/// Show the steps of a request that was sent with --trace
///
/// Asks all nodes. They remember only the latest steps, and none after a restart.
#[derive(Debug, Args)]
pub(crate) struct Trace {
    /// Id that --trace printed
    #[arg(value_parser = parse_id)]
    id: u128,
}

impl Trace {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
        let found = nodes::find(context, timeout).await;
        // A silent node is not asked again, because that would take as long as the first time.
        let (running, silent): (Vec<_>, Vec<_>) = found.into_iter().partition(|node| node.answer.is_ok());
        let names = running.into_iter().map(|node| node.name).collect();
        let request = TraceRequest { trace: self.id };
        let mut asked = nodes::ask(context, timeout, names, move |node| node.trace(request)).await;
        asked.extend(silent.into_iter().filter_map(|NodeAnswer { name, answer, at }| {
            Some(NodeAnswer { name, answer: Err(answer.err()?), at })
        }));
        if asked.iter().all(|node| node.answer.is_err()) {
            return context.fail(Exit::NotApplied, "unreachable", context.silence());
        }
        let mut rows = rows(&asked);
        if rows.is_empty() {
            let what = format!("no node remembers trace {:032x}", self.id);
            return context.fail(Exit::NotFound, "not_found", what);
        }
        for node in &asked {
            add_splits(context, timeout, node, request, &mut rows).await;
        }
        let printed = match context.format {
            Format::Json => print_json(&TraceObject::new(self.id, &asked, &rows)),
            Format::Simple => print_line(&table(&asked, &rows)),
        };
        printed.err().unwrap_or(Exit::Done)
    }
}

/// Adds the times of append, majority and apply to the proposals that a node has answered.
async fn add_splits(
    context: &Context,
    timeout: Duration,
    node: &NodeAnswer<Traced>,
    request: TraceRequest,
    rows: &mut [Row<'_>],
) {
    let Ok(traced) = &node.answer else { return };
    if !traced.spans.iter().any(is_answered_proposal) {
        return;
    }

    let deadline = context.runtime.now() + timeout;
    let Ok(address) = nodes::address(&context.client, &context.runtime, &node.name, deadline).await else {
        return;
    };
    let leader: KvNodeClient = context.client.service(address);
    let Ok(answer) = leader.trace_splits(request).deadline(deadline).await else { return };
    for row in rows {
        if row.node == traced.node && is_answered_proposal(row.span) {
            row.split = answer.splits.iter().find(|split| split.call == row.span.call).copied();
        }
    }
}

fn is_answered_proposal(span: &TraceSpan) -> bool {
    span.step == TraceStep::Proposed && span.outcome == "answered"
}

/// One step, with the depth at which it is printed.
#[derive(Debug)]
struct Row<'a> {
    node: u64,
    span: &'a TraceSpan,
    /// Start time in microseconds on this process's clock; negative if this process is younger. Each node
    /// reports the age of its steps, so clocks are not compared. The error is at most half the round trip of
    /// the request.
    begun_us: i64,
    depth: usize,
    split: Option<TraceSplit>,
}

/// Returns all steps in order: each served call with its steps below it, and each forwarded request with the
/// call that it caused.
fn rows(asked: &[NodeAnswer<Traced>]) -> Vec<Row<'_>> {
    let mut left: Vec<Row<'_>> = Vec::new();
    for NodeAnswer { answer, at, .. } in asked {
        let Ok(Traced { node, spans }) = answer else { continue };
        let at_us = i64::try_from(at.as_nanos() / 1_000).unwrap_or(i64::MAX);
        left.extend(spans.iter().map(|span| {
            let begun_us = at_us.saturating_sub_unsigned(span.age_us);
            Row { node: *node, span, begun_us, depth: depth(span), split: None }
        }));
    }
    left.sort_by_key(|row| (row.begun_us, row.depth));
    let mut rows = Vec::new();
    // Calls of clients come first. Steps whose parent is no longer in a node's memory follow.
    while let Some(root) =
        left.iter().position(|row| row.depth == 0).or_else(|| (!left.is_empty()).then_some(0))
    {
        let root = left.remove(root);
        descend(root, &mut left, &mut rows);
    }
    rows
}

fn descend<'a>(row: Row<'a>, left: &mut Vec<Row<'a>>, rows: &mut Vec<Row<'a>>) {
    let Row { node, span, begun_us, .. } = row;
    rows.push(row);
    match span.step {
        TraceStep::Served { .. } => {
            let is_step = |other: &Row<'_>| {
                let is_served = matches!(other.span.step, TraceStep::Served { .. });
                !is_served && other.node == node && other.span.call == span.call
            };
            while let Some(step) = left.iter().position(is_step) {
                let step = left.remove(step);
                descend(step, left, rows);
            }
        }
        TraceStep::Forwarded { to } => {
            let is_served_there = |other: &Row<'_>| {
                let is_served = matches!(other.span.step, TraceStep::Served { .. });
                is_served && other.node == to && other.span.hops == span.hops + 1
            };
            // If there are several such calls, use the one that started at the nearest time.
            let served = left.iter().enumerate().filter(|(_, other)| is_served_there(other));
            let nearest = served.min_by_key(|(_, other)| other.begun_us.abs_diff(begun_us));
            if let Some(served) = nearest.map(|(place, _)| place) {
                let served = left.remove(served);
                descend(served, left, rows);
            }
        }
        TraceStep::Proposed | TraceStep::Confirmed => {}
    }
}

fn depth(span: &TraceSpan) -> usize {
    let below = usize::from(!matches!(span.step, TraceStep::Served { .. }));
    2 * usize::try_from(span.hops).unwrap_or(usize::MAX / 4) + below
}

fn table(asked: &[NodeAnswer<Traced>], rows: &[Row<'_>]) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(["at ms", "took ms", "node", "step", "ended"]);
    for index in [0, 1] {
        if let Some(column) = table.column_mut(index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let first_us = first_us(rows);
    for row in rows {
        let Row { node, span, depth, .. } = row;
        let step = match &span.step {
            TraceStep::Served { method, caller } if *depth == 0 => format!("{method} for client {caller}"),
            TraceStep::Served { method, caller } => format!("{method} for {caller}"),
            TraceStep::Forwarded { to } => format!("asked the leader, node {to}"),
            TraceStep::Proposed => match row.split {
                Some(split) => format!(
                    "proposed: append {}, majority {}, apply {}",
                    milliseconds(split.append_us),
                    milliseconds(split.majority_us),
                    milliseconds(split.apply_us)
                ),
                None => "proposed: append, majority, apply".to_owned(),
            },
            TraceStep::Confirmed => "asked a quorum whether it leads".to_owned(),
        };
        table.add_row([
            milliseconds(row.at_us(first_us)),
            milliseconds(span.time_us),
            node.to_string(),
            format!("{}{step}", "  ".repeat((*depth).min(INDENT_MAX))),
            span.outcome.clone(),
        ]);
    }
    let silent: Vec<_> = asked.iter().filter(|node| node.answer.is_err()).map(|node| &*node.name).collect();
    let silent =
        if silent.is_empty() { String::new() } else { format!("\n\n no answer: {}", silent.join(", ")) };
    format!("{}{silent}", table.trim_fmt())
}

impl Row<'_> {
    /// Returns the start time in microseconds since the first step.
    fn at_us(&self, first_us: i64) -> u64 {
        self.begun_us.abs_diff(first_us)
    }
}

fn first_us(rows: &[Row<'_>]) -> i64 {
    rows.iter().map(|row| row.begun_us).min().unwrap_or(0)
}

fn milliseconds(time_us: u64) -> String {
    format!("{}.{:03}", time_us / 1_000, time_us % 1_000)
}

/// JSON of `trace`.
#[derive(Debug, Serialize)]
struct TraceObject<'a> {
    trace: String,
    /// Nodes that did not answer.
    silent: Vec<&'a str>,
    steps: Vec<StepObject<'a>>,
}

#[derive(Debug, Serialize)]
struct StepObject<'a> {
    node: u64,
    depth: usize,
    step: &'static str,
    method: Option<&'a str>,
    caller: Option<String>,
    to: Option<u64>,
    at_us: u64,
    time_us: u64,
    outcome: &'a str,
    append_us: Option<u64>,
    majority_us: Option<u64>,
    apply_us: Option<u64>,
}

impl<'a> TraceObject<'a> {
    fn new(trace: u128, asked: &'a [NodeAnswer<Traced>], rows: &[Row<'a>]) -> Self {
        let silent = asked.iter().filter(|node| node.answer.is_err()).map(|node| &*node.name).collect();
        let first_us = first_us(rows);
        let steps = rows.iter().map(|row| StepObject::new(row, first_us)).collect();
        Self { trace: trace_id_text(trace), silent, steps }
    }
}

impl<'a> StepObject<'a> {
    fn new(row: &Row<'a>, first_us: i64) -> Self {
        let (step, method, caller, to) = match &row.span.step {
            TraceStep::Served { method, caller } => {
                ("served", Some(&**method), Some(caller.to_string()), None)
            }
            TraceStep::Forwarded { to } => ("forwarded", None, None, Some(*to)),
            TraceStep::Proposed => ("proposed", None, None, None),
            TraceStep::Confirmed => ("confirmed", None, None, None),
        };
        Self {
            node: row.node,
            depth: row.depth,
            step,
            method,
            caller,
            to,
            at_us: row.at_us(first_us),
            time_us: row.span.time_us,
            outcome: &row.span.outcome,
            append_us: row.split.map(|split| split.append_us),
            majority_us: row.split.map(|split| split.majority_us),
            apply_us: row.split.map(|split| split.apply_us),
        }
    }
}

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
/// Maximum indentation.
const INDENT_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use rpc_core::runtime::Instant;

    use super::*;

    fn span(call: u64, hops: u64, age_us: u64, step: TraceStep) -> TraceSpan {
        TraceSpan { call, hops, step, age_us, time_us: 1, outcome: "answered".to_owned() }
    }

    fn served(method: &str) -> TraceStep {
        TraceStep::Served { method: method.to_owned(), caller: ([127, 0, 0, 1], 9).into() }
    }

    fn answer(node: u64, spans: Vec<TraceSpan>) -> NodeAnswer<Traced> {
        // This process started after the steps.
        let at = Instant::from_nanos(60_000);
        NodeAnswer { name: format!("node {node}"), answer: Ok(Traced { node, spans }), at }
    }

    /// Returns node, depth and age of each row.
    fn shown(asked: &[NodeAnswer<Traced>]) -> Vec<(u64, usize, u64)> {
        rows(asked).iter().map(|row| (row.node, row.depth, row.span.age_us)).collect()
    }

    #[test]
    fn a_forward_stands_before_the_call_that_it_became_whatever_the_clocks_say() {
        // The second node answered later, so its steps appear older than their cause.
        let first = answer(
            2,
            vec![span(7, 0, 85, TraceStep::Forwarded { to: 1 }), span(7, 0, 90, served("kv.write"))],
        );
        let second = answer(1, vec![span(8, 1, 94, TraceStep::Proposed), span(8, 1, 95, served("raft.ask"))]);
        assert_eq!(shown(&[first, second]), [(2, 0, 90), (2, 1, 85), (1, 2, 95), (1, 3, 94)]);
    }

    #[test]
    fn attempts_stand_one_after_the_other_and_nothing_is_left_out() {
        let lost = answer(1, vec![span(8, 1, 20, TraceStep::Proposed), span(9, 3, 10, TraceStep::Proposed)]);
        let tried =
            answer(2, vec![span(2, 0, 50, served("kv.write")), span(1, 0, 99, served("kv.open_session"))]);
        assert_eq!(shown(&[lost, tried]), [(2, 0, 99), (2, 0, 50), (1, 3, 20), (1, 7, 10)]);
    }

    #[test]
    fn a_leader_that_was_asked_twice_answers_under_each_question() {
        let forward = |age| span(1, 0, age, TraceStep::Forwarded { to: 1 });
        let asked = answer(2, vec![forward(80), forward(50), span(1, 0, 90, served("kv.write"))]);
        let leader = answer(1, vec![span(3, 1, 48, served("raft.ask")), span(2, 1, 79, served("raft.ask"))]);
        assert_eq!(shown(&[asked, leader]), [(2, 0, 90), (2, 1, 80), (1, 2, 79), (2, 1, 50), (1, 2, 48)]);
    }
}
