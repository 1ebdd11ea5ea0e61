//! `flow result`

use std::time::Duration;

use clap::Args;
use kv_client::flows::{FlowInfo, FlowState, Flows, FoundFlow};

use super::{decoded, find, object};
use crate::cli::common::context::Context;
use crate::cli::io::input;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Print the result of a flow as JSON
///
/// Exit code 4 if it has none: it has not ended, its steps were undone, or it is stuck.
#[derive(Debug, Args)]
pub(super) struct Awaited {
    /// Id of the flow
    id: String,
    /// Wait for this time until the flow has ended, as in 30s
    #[arg(long, value_name = "TIME", value_parser = input::duration)]
    wait: Option<Duration>,
}

impl Awaited {
    pub(super) async fn run(self, flows: &Flows, context: &Context) -> Result<Exit, Exit> {
        let Self { id, wait } = self;
        let (mut flow, _) = find(flows, &id, context).await?;
        if let (None, Some(wait)) = (flow.info.ended_ms, wait)
            && let Ok(ended) = context.runtime.timeout(wait, flows.ended(&id)).await
        {
            flow = ended.map_err(|error| context.fail(Exit::Failure, "outcome", error.to_string()))?;
        }
        let has_result = matches!(flow.info.state, FlowState::Done(_));
        match context.format {
            Format::Json => print_json(&object(&flow))?,
            Format::Simple if has_result => print_line(&result(&flow.info).unwrap_or_default())?,
            Format::Simple => return Err(Exit::ConditionFailed.because(missing(&flow))),
        }
        Ok(if has_result { Exit::Done } else { Exit::ConditionFailed })
    }
}

/// Returns the result or the error of a flow as JSON.
fn result(flow: &FlowInfo) -> Option<String> {
    match &flow.state {
        FlowState::Done(value) | FlowState::Undone(value) => Some(decoded(value).to_string()),
        _ => None,
    }
}

/// Returns the reason why a flow has no result.
fn missing(flow: &FoundFlow) -> String {
    let reason = match &flow.info.state {
        FlowState::Stuck(stuck) | FlowState::Abandoned(stuck) => Some(stuck.to_string()),
        _ => result(&flow.info),
    };
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("flow {} has no result, because it is {}{reason}", flow.info.id, flow.status())
}
