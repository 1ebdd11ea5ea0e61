//! Charts of a run: latency of each operation with the faults as bands, and answers per second.

use super::axis::Axis;
use super::nodes;
use super::svg::{Drawing, text_width};
use crate::chronicle::Chronicle;
use crate::history::{Completion, History, Nemesis, Operation};

/// Widths for desktop and phone. Text scales with the drawing, so each width needs its own drawing.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) class: &'static str,
    pub(super) width: f64,
}

pub(super) const SIZES: [Size; 2] =
    [Size { class: "wide", width: 1_160.0 }, Size { class: "narrow", width: 358.0 }];

const LEFT: f64 = 46.0;
const RIGHT: f64 = 8.0;
const LANE: f64 = 15.0;
const LATENCY_HEIGHT: f64 = 170.0;
const RATE_HEIGHT: f64 = 90.0;
const GAP: f64 = 44.0;
/// Maximum number of points. With more operations, only a sample of the answered ones is drawn, but all
/// others.
const POINTS_MAX: usize = 4_000;

/// Draws faults, nodes, latency and rate over the whole run.
pub(super) fn overview(history: &History, chronicle: &Chronicle, size: Size) -> String {
    let end = history.operations.iter().map(|operation| operation.ret.max(operation.call)).max();
    let faults_end = history.nemeses.iter().filter_map(|nemesis| nemesis.ret).max();
    let to = end.max(faults_end).unwrap_or(1).max(1);
    let kinds = kinds(history);
    // The names of the lanes are left of the axis, where no bar covers them.
    let names = kinds.iter().cloned().chain(chronicle.nodes.iter().map(|node| format!("node {node}")));
    let left = names.map(|name| text_width(&name) + 8.0).fold(LEFT, f64::max);
    let axis = Axis { from: 0, to, left, width: size.width - left - RIGHT };
    let bands = 20.0 + kinds.len() as f64 * LANE;
    let top = bands + nodes::height(chronicle) + 30.0;
    let rate_top = top + LATENCY_HEIGHT + GAP;
    let mut drawing = Drawing::new(size.width, rate_top + RATE_HEIGHT + 22.0);

    for nemesis in &history.nemeses {
        let (from, until) = (axis.x(nemesis.call), axis.x(nemesis.ret.unwrap_or(to)));
        drawing.rect("shade", (from, top), (until - from, LATENCY_HEIGHT), "");
    }
    drawing.text("start", (2.0, 12.0), "faults");
    for (lane, kind) in (0..).zip(&kinds) {
        let y = 18.0 + f64::from(lane) * LANE;
        for nemesis in history.nemeses.iter().filter(|nemesis| nemesis.f == *kind) {
            let (from, until) = (axis.x(nemesis.call), axis.x(nemesis.ret.unwrap_or(to)));
            drawing.rect("band", (from, y), (until - from, LANE - 4.0), &title(nemesis));
        }
        drawing.text("start", (2.0, y + LANE - 6.0), kind);
    }
    nodes::draw(&mut drawing, &axis, chronicle, bands + 4.0);
    drawing.text("start", (2.0, top - 10.0), "latency, or time until an unknown write was resolved");
    latency(&mut drawing, &axis, history, top);
    axis.marks(&mut drawing, top, top + LATENCY_HEIGHT, (1e9, "s"));
    rate(&mut drawing, &axis, history, rate_top);
    drawing.finish("faults, states of the nodes, latency of each operation and answers per second over time")
}

/// Returns the kinds of faults in the order of their first occurrence.
fn kinds(history: &History) -> Vec<String> {
    let mut nemeses: Vec<&Nemesis> = history.nemeses.iter().collect();
    nemeses.sort_by_key(|nemesis| nemesis.call);
    let mut kinds: Vec<String> = Vec::new();
    for nemesis in nemeses {
        if !kinds.contains(&nemesis.f) {
            kinds.push(nemesis.f.clone());
        }
    }
    kinds
}

fn title(nemesis: &Nemesis) -> String {
    let seconds = |time: u64| time as f64 / 1e9;
    let end = nemesis.ret.map_or_else(|| "the end".to_owned(), |ret| format!("{:.2} s", seconds(ret)));
    let what = nemesis.value.as_deref().unwrap_or(&nemesis.f);
    format!("{what}, {:.2} s to {end}", seconds(nemesis.call))
}

/// Returns the CSS class of an operation.
pub(super) fn class(operation: &Operation) -> &'static str {
    match operation.action.result() {
        Completion::Ok(()) => "ok",
        Completion::Fail => "fail",
        Completion::Info => "info",
    }
}

/// Draws one point per operation, on a logarithmic axis from 0.1 ms to the longest latency.
fn latency(drawing: &mut Drawing, axis: &Axis, history: &History, top: f64) {
    let ms = |operation: &Operation| operation.ret.saturating_sub(operation.call) as f64 / 1e6;
    let answered = || history.operations.iter().filter(|operation| operation.ended().is_some());
    let longest = answered().map(ms).fold(10.0, f64::max);
    let decades = (longest / 0.1).log10().ceil().max(2.0);
    let y = |ms: f64| top + LATENCY_HEIGHT * (1.0 - ((ms.max(0.1) / 0.1).log10() / decades).min(1.0));
    for decade in 0..=decades as i32 {
        let ms = 0.1 * 10_f64.powi(decade);
        drawing.line("grid", (axis.left, y(ms)), (axis.left + axis.width, y(ms)));
        let text = if ms < 1.0 {
            "0.1 ms".to_owned()
        } else if ms < 1e3 {
            format!("{ms:.0} ms")
        } else {
            format!("{:.0} s", ms / 1e3)
        };
        drawing.text("end", (axis.left - 4.0, y(ms) + 4.0), &text);
    }
    let every = history.operations.len().div_ceil(POINTS_MAX).max(1);
    for (number, operation) in history.operations.iter().enumerate() {
        let class = class(operation);
        if class == "ok" && number % every != 0 {
            continue;
        }
        // Operations without an end are drawn at the top.
        let latency = if class == "info" { longest } else { ms(operation) };
        drawing.dot(class, (axis.x(operation.call), y(latency)), if class == "ok" { 1.6 } else { 2.6 });
    }
}

/// Draws the answers per second as a line.
fn rate(drawing: &mut Drawing, axis: &Axis, history: &History, top: f64) {
    let buckets = ((axis.width / 6.0) as usize).max(1);
    let span = axis.to.max(1);
    let mut counts = vec![0_u32; buckets];
    for operation in history.operations.iter().filter(|operation| operation.is_ok()) {
        let bucket = (u128::from(operation.ret) * buckets as u128 / u128::from(span)) as usize;
        counts[bucket.min(buckets - 1)] += 1;
    }
    let seconds = span as f64 / 1e9 / buckets as f64;
    let rates: Vec<f64> = counts.iter().map(|count| f64::from(*count) / seconds).collect();
    let most = rates.iter().copied().fold(1.0, f64::max);
    let y = |rate: f64| top + RATE_HEIGHT * (1.0 - rate / most);
    for mark in [0.0, most] {
        drawing.line("grid", (axis.left, y(mark)), (axis.left + axis.width, y(mark)));
        drawing.text("end", (axis.left - 4.0, y(mark) + 4.0), &format!("{mark:.0}/s"));
    }
    let x = |bucket: usize| axis.left + (bucket as f64 + 0.5) / buckets as f64 * axis.width;
    let points: Vec<(f64, f64)> =
        rates.iter().enumerate().map(|(bucket, rate)| (x(bucket), y(*rate))).collect();
    drawing.path("rate", &points);
    drawing.text("start", (2.0, top - 8.0), "answers per second");
}
