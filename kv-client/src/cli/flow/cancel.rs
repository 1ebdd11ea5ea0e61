//! `flow cancel`

use clap::Args;
use kv_client::flows::{Cancellation, Flows, OperateError};
use rpc_core::gather::{PeerReply, scatter};

use super::changed;
use super::selection::Selection;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::output::note;

/// Undo the steps of flows, as after an error, and end them
///
/// The flows end as abandoned, with the reason. With options instead of ids, all flows are canceled that `flow
/// list` prints with the same options. A flow that has nothing to undo ends even if no worker serves its kind.
#[derive(Debug, Args)]
pub(super) struct Cancel {
    /// Ids of the flows
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Reason, which callers of the flow get as well
    #[arg(long, value_name = "TEXT", default_value = "an operator cancelled the flow")]
    reason: String,
    #[command(flatten)]
    selection: Selection,
}

impl Cancel {
    pub(super) async fn run(self, flows: &Flows, context: &Context) -> Result<Exit, Exit> {
        let Self { ids, reason, selection } = self;
        if ids.is_empty() == selection.is_empty() {
            let message = "flow cancel needs either ids, or options that select flows, as in --kind order/1";
            return Err(context.fail(Exit::Usage, "usage", message.to_owned()));
        }
        let is_selected = !selection.is_empty();
        let ids = if is_selected { find(flows, selection, context).await? } else { ids };
        let mut exit = Exit::Done;
        for ids in ids.chunks(AT_ONCE) {
            let cancelling = ids.iter().map(|id| flows.cancel_and_report(id, &reason));
            let cancelled = scatter(cancelling).all().await;
            for (id, cancelled) in ids.iter().zip(&cancelled) {
                let cancelled = match cancelled {
                    PeerReply::Ok(cancellation) => Ok(*cancellation),
                    // The flow has ended or changed since it was selected.
                    PeerReply::Failed(OperateError::HasEnded | OperateError::IsUndone) if is_selected => {
                        continue;
                    }
                    PeerReply::Failed(error) => Err(error.clone()),
                    // All calls are awaited.
                    _ => continue,
                };
                let what = match cancelled {
                    Ok(Cancellation::Ended) => "is cancelled and has ended: it had nothing to undo",
                    Ok(Cancellation::WithoutWorker) => {
                        "is undone when a worker serves its kind, which none does now; `flow abandon` ends it as it is"
                    }
                    Ok(Cancellation::Undoing) | Err(_) => "is being undone",
                };
                if let Err(failed) = changed(cancelled.map(drop), id, "undoing", what, context) {
                    exit = failed;
                }
            }
        }
        if ids.is_empty() && !context.quiet {
            note("no flow is selected");
        }
        Ok(exit)
    }
}

/// Returns the ids of the selected flows that have not ended.
async fn find(flows: &Flows, selection: Selection, context: &Context) -> Result<Vec<String>, Exit> {
    let refused = |refusal| context.refused("cannot read the flows", &refusal);
    let mut search = flows.find(selection.filter(&context.runtime)).await.map_err(refused)?;
    let mut ids = Vec::new();
    while let Some(flow) = search.next().await.map_err(refused)? {
        ids.push(flow.info.id);
    }
    Ok(ids)
}

/// Number of flows that are cancelled at the same time.
const AT_ONCE: usize = 64;
