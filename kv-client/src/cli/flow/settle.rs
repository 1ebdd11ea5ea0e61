//! `flow settle`

use clap::{ArgGroup, Args};
use kv_client::flows::{Flows, Settlement, StepInfo, StepState};
use kv_client::shell::quote;

use super::{changed, encoded, find};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::output::print;

/// Settle by hand a step whose service does not tell its outcome
///
/// Without an option, this prints what each would do. Ask the service first: if the answer is wrong, an effect
/// remains, or one is undone that never was. The step is not called again, but a call that is on its way can
/// still take effect.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("outcome"))]
pub(super) struct Settle {
    /// Id of the flow
    id: String,
    /// Name of the step
    step: String,
    /// The step took effect, with this result as JSON. If the flow is undone, so is the step
    #[arg(long, value_name = "RESULT", num_args = 0..=1, default_missing_value = "null", group = "outcome")]
    took_effect: Option<String>,
    /// The step has no effect. If the function still waits for it, it gets this error as JSON
    #[arg(long, value_name = "ERROR", num_args = 0..=1, default_missing_value = "null", group = "outcome")]
    no_effect: Option<String>,
}

impl Settle {
    pub(super) async fn run(self, flows: &Flows, context: &Context) -> Result<Exit, Exit> {
        let Self { id, step, took_effect, no_effect } = self;
        let settlement = match (took_effect, no_effect) {
            (Some(result), _) => Settlement::TookEffect(encoded("--took-effect", &result, context)?),
            (None, Some(error)) => Settlement::NoEffect(encoded("--no-effect", &error, context)?),
            (None, None) => return explain(flows, &id, &step, context).await,
        };
        let settled = flows.settle(&id, &step, settlement).await;
        changed(settled, &id, "waiting", &format!("continues after step {step}"), context)
    }
}

/// Prints what is known of a step, and the commands that settle it.
async fn explain(flows: &Flows, id: &str, name: &str, context: &Context) -> Result<Exit, Exit> {
    let (_, steps) = find(flows, id, context).await?;
    let step = steps.into_iter().find(|step| step.name == name);
    let Some(StepInfo { state: StepState::Running, failures, trouble, .. }) = step else {
        let message = format!("flow {id} has no step {name} whose outcome is not known");
        return Err(context.fail(Exit::NotFound, "not_found", message));
    };
    let trouble = trouble.map(|trouble| format!(": {trouble}")).unwrap_or_default();
    let text = format!(
        "the outcome of step {name} is not known after {failures} failed attempts{trouble}\n\
         Ask its service. Then, if it took effect:\n  {}\n\
         The step counts as done. If the flow is undone, this step is undone first.\n\
         If it has no effect, and never will:\n  {}\n\
         The step counts as failed. If the flow is undone, the steps before it are undone now.\n",
        context.line(&format!("flow settle {} {} --took-effect RESULT", quote(id), quote(name))),
        context.line(&format!("flow settle {} {} --no-effect", quote(id), quote(name))),
    );
    print(text.as_bytes())?;
    Ok(Exit::Done)
}
