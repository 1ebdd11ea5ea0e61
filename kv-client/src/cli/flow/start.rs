//! `flow start`

use std::ffi::OsString;

use clap::Args;
use kv_client::flows::{FlowError, Flows};
use rpc_core::rpc::codec;
use serde_json::Value;

use super::{changed, encoded};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::input;

/// Start a flow, unless its id is in use
///
/// The same command again has no effect. Another input for the same id is refused.
#[derive(Debug, Args)]
pub(super) struct Start {
    /// Name of the kind, as in order/1
    kind: String,
    /// Id of the flow
    id: String,
    /// Input as JSON; `-` for stdin, `@FILE` for a file [default: null]
    #[arg(value_name = "JSON")]
    input: Option<OsString>,
}

impl Start {
    pub(super) async fn run(self, flows: &Flows, context: &Context) -> Result<Exit, Exit> {
        let Self { kind, id, input } = self;
        let input = match input {
            Some(input) => {
                let input = input::value(input)?;
                encoded("the input", &input::decode(&input, "the input")?, context)?
            }
            None => codec::encode(&Value::Null).map_err(|error| Exit::Failure.because(error))?,
        };
        let started = context.runtime.timeout(context.client.timeout(), flows.submit(&kind, &id, &input));
        match started.await {
            Ok(Ok(true)) => changed(Ok(()), &id, "waiting", "is started", context),
            Ok(Ok(false)) => {
                changed(Ok(()), &id, "exists", "was started before, with the same input", context)
            }
            Ok(Err(FlowError::Store(refusal))) => {
                Err(context.refused(format_args!("flow {id} is not started"), &refusal))
            }
            Ok(Err(error @ (FlowError::OtherKind { .. } | FlowError::OtherInput { .. }))) => {
                Err(context.fail(Exit::ConditionFailed, "condition_failed", error.to_string()))
            }
            Ok(Err(error)) => Err(context.fail(Exit::Usage, "usage", error.to_string())),
            Err(_) if !context.is_answered() => {
                Err(context.fail(Exit::NotApplied, "unreachable", context.silence()))
            }
            Err(_) => {
                let message = format!("flow {id} may have been started: the same command again tells");
                Err(context.fail(Exit::Unknown, "unknown", message))
            }
        }
    }
}
