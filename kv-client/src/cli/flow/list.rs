//! `flow list`

use clap::Args;
use kv_client::Refusal;
use kv_client::calendar::rfc3339;
use kv_client::flows::{FlowFilter, FlowInfo, FlowStatus, Flows, FoundFlow, ScheduleInfo};
use serde::Serialize;

use super::selection::Selection;
use super::{object, trouble};
use crate::cli::common::context::Context;
use crate::cli::io::output::{json, print_while_read};
use crate::cli::{Exit, Format};

/// Print flows: id, kind, state, start, and its trouble or sleep
///
/// Without an option, these are the flows that have not ended, those that are stuck, and the schedules.
#[derive(Debug, Args)]
pub(super) struct List {
    /// Print flows that have ended, too
    #[arg(long, conflicts_with = "states")]
    all: bool,
    #[command(flatten)]
    selection: Selection,
}

/// Schedule as a JSON object. The first four fields are those of a flow.
#[derive(Debug, Serialize)]
struct ScheduleObject<'a> {
    id: &'a str,
    kind: &'a str,
    state: &'static str,
    started_ms: Option<u64>,
    schedule: &'a str,
    next_ms: u64,
}

impl List {
    pub(super) async fn run(self, flows: &Flows, context: &Context) -> Result<Exit, Exit> {
        let (has_schedules, mut filter) =
            (self.selection.is_empty(), self.selection.filter(&context.runtime));
        if self.all {
            filter.states = FlowStatus::ALL.into();
        }
        let refused = |refusal: Refusal| context.refused("cannot read the flows", &refusal);
        if print_flows(flows, filter, context).await? && has_schedules {
            let schedules = flows.schedules().await.map_err(refused)?;
            let lines = schedules.iter().map(|schedule| schedule_line(schedule, context));
            print_while_read(lines.collect::<Result<String, Exit>>()?.as_bytes())?;
        }
        Ok(Exit::Done)
    }
}

/// Prints flows as they are read. Returns false if the reader of stdout needs no more.
async fn print_flows(flows: &Flows, filter: FlowFilter, context: &Context) -> Result<bool, Exit> {
    let refused = |refusal: Refusal| context.refused("cannot read the flows", &refusal);
    let mut search = flows.find(filter).await.map_err(refused)?;
    let mut text = String::new();
    while let Some(flow) = search.next().await.map_err(refused)? {
        text += &flow_line(&flow, context)?;
        if text.len() >= PART_SIZE {
            if !print_while_read(text.as_bytes())? {
                return Ok(false);
            }
            text.clear();
        }
    }
    print_while_read(text.as_bytes())
}

fn flow_line(flow: &FoundFlow, context: &Context) -> Result<String, Exit> {
    let line = match context.format {
        Format::Json => json(&object(flow))?,
        Format::Simple => {
            let FlowInfo { id, kind, state, started_ms, .. } = &flow.info;
            let sleep = || flow.sleeps_in.as_ref().map(|step| format!("sleeps in step `{step}`"));
            let remark = trouble(&flow.info).or_else(sleep).map(|it| format!("\t{it}")).unwrap_or_default();
            format!("{id}\t{kind}\t{}\t{}{remark}", state.status(), rfc3339(*started_ms))
        }
    };
    Ok(line + "\n")
}

fn schedule_line(schedule: &ScheduleInfo, context: &Context) -> Result<String, Exit> {
    let ScheduleInfo { name, schedule, next_ms, .. } = schedule;
    let line = match context.format {
        Format::Json => json(&ScheduleObject {
            id: name,
            kind: name,
            state: SCHEDULED,
            started_ms: None,
            schedule,
            next_ms: *next_ms,
        })?,
        Format::Simple => format!("{name}\t{name}\t{SCHEDULED}\t{}\t{schedule}", rfc3339(*next_ms)),
    };
    Ok(line + "\n")
}

/// State of a schedule.
const SCHEDULED: &str = "scheduled";
/// Size of the text that is printed at once, in bytes.
const PART_SIZE: usize = 64 * 1024;
