//! `flow start|result|list|show|retry|settle|cancel|abandon`

mod cancel;
mod list;
mod result;
mod selection;
mod settle;
mod start;

use bytes::Bytes;
use clap::{Args, Subcommand};
use kv_client::WriteError;
use kv_client::calendar::rfc3339;
use kv_client::flows::{FlowInfo, FlowObject, FlowState, Flows, FoundFlow, OperateError, Settings, StepInfo};
use kv_client::json::trace_id_text;
use rpc_core::rpc::codec;
use serde::Serialize;
use serde_json::Value;

use self::cancel::Cancel;
use self::list::List;
use self::result::Awaited;
use self::settle::Settle;
use self::start::Start;
use super::common::context::Context;
use super::io::output::{print, print_json, print_line};
use super::{Exit, Format};

/// Start and see flows, and help those that are stuck
///
/// A flow is a function whose steps survive a crash. docs/guides/flows.md describes them.
#[derive(Debug, Args)]
pub(crate) struct Flow {
    /// Prefix of the keys of the flows
    #[arg(long, global = true, default_value = "flows")]
    prefix: String,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Start(Start),
    Result(Awaited),
    List(List),
    /// Print a flow with its steps. Those of a flow that has ended are removed
    Show {
        /// Id of the flow
        id: String,
    },
    /// Continue a flow that is stuck, at the step where it stopped
    Retry {
        /// Id of the flow
        id: String,
    },
    Settle(Settle),
    Cancel(Cancel),
    /// End a flow as it is: no step runs any more, and none is undone
    Abandon {
        /// Id of the flow
        id: String,
    },
}

#[derive(Debug, Serialize)]
struct ChangedObject<'a> {
    id: &'a str,
    state: &'static str,
}

impl Flow {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let only_reads = matches!(self.verb, Verb::Result(_) | Verb::List(_) | Verb::Show { .. });
        if !only_reads && let Err(exit) = context.require_no_token_file() {
            return exit;
        }

        let flows = Flows::with(&context.client, Settings { prefix: self.prefix, ..Settings::default() });
        let done = match self.verb {
            Verb::Start(start) => start.run(&flows, context).await,
            Verb::Result(awaited) => awaited.run(&flows, context).await,
            Verb::List(list) => list.run(&flows, context).await,
            Verb::Show { id } => show(&flows, &id, context).await,
            Verb::Retry { id } => {
                let retried = flows.retry(&id).await;
                changed(retried, &id, "waiting", "continues", context)
            }
            Verb::Settle(settle) => settle.run(&flows, context).await,
            Verb::Cancel(cancel) => cancel.run(&flows, context).await,
            Verb::Abandon { id } => {
                let abandoned = flows.abandon(&id).await;
                changed(abandoned, &id, "abandoned", "is abandoned", context)
            }
        };
        done.unwrap_or_else(|exit| exit)
    }
}

async fn show(flows: &Flows, id: &str, context: &Context) -> Result<Exit, Exit> {
    let (flow, steps) = find(flows, id, context).await?;
    match context.format {
        Format::Json => print_json(&object(&flow).with_steps(&steps))?,
        Format::Simple => print(describe(&flow, &steps, context).as_bytes())?,
    }
    Ok(Exit::Done)
}

/// Returns a flow with its steps.
async fn find(flows: &Flows, id: &str, context: &Context) -> Result<(FoundFlow, Vec<StepInfo>), Exit> {
    let found = flows.inspect(id).await;
    let found = found.map_err(|refusal| context.refused("cannot read the flow", &refusal))?;
    found.ok_or_else(|| missing(id, context))
}

fn changed(
    done: Result<(), OperateError>,
    id: &str,
    state: &'static str,
    what: &str,
    context: &Context,
) -> Result<Exit, Exit> {
    match done {
        Ok(()) => match context.format {
            Format::Json => print_json(&ChangedObject { id, state })?,
            Format::Simple if context.quiet => {}
            Format::Simple => print_line(&format!("flow {id} {what}"))?,
        },
        Err(OperateError::NotFound) => return Err(missing(id, context)),
        Err(OperateError::Read(refusal)) => return Err(context.refused("cannot read the flow", &refusal)),
        Err(OperateError::Write(WriteError::NotCommitted(reason))) => {
            let message = format!("flow {id} is not changed: {}", context.explain_reason(&reason));
            return Err(context.fail(Exit::of_reason(&reason), reason.code(), message));
        }
        Err(OperateError::Write(WriteError::Unknown(_))) => {
            let message =
                format!("flow {id} may have been changed: `flow show` tells, and this can be repeated");
            return Err(context.fail(Exit::Unknown, "unknown", message));
        }
        Err(error @ OperateError::NoStep) => {
            let message = format!("flow {id} is not changed: {error}");
            return Err(context.fail(Exit::NotFound, "not_found", message));
        }
        Err(error) => {
            let message = format!("flow {id} is not changed: {error}");
            return Err(context.fail(Exit::ConditionFailed, "condition_failed", message));
        }
    }
    Ok(Exit::Done)
}

fn missing(id: &str, context: &Context) -> Exit {
    context.fail(Exit::NotFound, "not_found", format!("there is no flow {id}"))
}

/// Returns in one line why a flow is stuck, or which of its steps has no definite outcome yet.
fn trouble(flow: &FlowInfo) -> Option<String> {
    let trouble = match (&flow.state, &flow.trouble) {
        (FlowState::Stuck(stuck) | FlowState::Abandoned(stuck), _) => stuck.to_string(),
        (_, Some(StepInfo { name, failures, trouble, .. })) => {
            format!("step `{name}`, {failures} attempts: {}", trouble.as_deref().unwrap_or_default())
        }
        _ => return None,
    };
    Some(trouble.replace(char::is_control, " "))
}

/// Returns a flow and its steps as lines for people.
fn describe(found: &FoundFlow, steps: &[StepInfo], context: &Context) -> String {
    let flow = &found.info;
    let mut text = format!("flow {} of {} is {}", flow.id, flow.kind, found.status());
    text += &found.sleeps_in.as_ref().map(|step| format!(" in step {step}")).unwrap_or_default();
    text += &found.wakes_ms.map(|wakes| format!(" until {}", rfc3339(wakes))).unwrap_or_default();
    match &flow.state {
        FlowState::Done(value) | FlowState::Undone(value) => text += &format!(": {}", decoded(value)),
        FlowState::Stuck(stuck) | FlowState::Abandoned(stuck) => text += &format!(": {stuck}"),
        _ => {}
    }
    text += &format!("\nstarted {}", rfc3339(flow.started_ms));
    text += &flow.ended_ms.map(|ended| format!(", ended {}", rfc3339(ended))).unwrap_or_default();
    for step in steps {
        text += &format!("\n  {}  {}  {}", rfc3339(step.began_ms), step.name, step.state.as_str());
        if let Some(ended_ms) = step.ended_ms {
            text += &format!(" after {} ms", ended_ms.saturating_sub(step.began_ms));
        }
        text += &format!(", attempt {}", step.failures + 1);
        text +=
            &step.trouble.as_ref().map(|trouble| format!(", the one before: {trouble}")).unwrap_or_default();
    }
    text + &format!("\nrequests: {}\n", context.line(&format!("trace {}", trace_id_text(flow.trace))))
}

fn object(flow: &FoundFlow) -> FlowObject<'_, Value> {
    FlowObject::new(flow, decoded)
}

/// Returns data of a program as JSON; null if it has none, for example because it contains bytes.
fn decoded(value: &[u8]) -> Value {
    codec::decode(value).unwrap_or_default()
}

/// Encodes JSON as the programs of flows encode their data.
fn encoded(name: &str, json: &str, context: &Context) -> Result<Bytes, Exit> {
    let value: Value = serde_json::from_str(json).map_err(|error| {
        context.fail(
            Exit::Usage,
            "usage",
            format!("{name} is not JSON: {error}; a text needs quotes: '\"text\"'"),
        )
    })?;
    codec::encode(&value).map_err(|error| Exit::Failure.because(error))
}
