//! `--debounce`: a burst of changes counts as its last one.

use std::time::Duration;

use kv_client::Refusal;

use crate::cli::common::context::Context;
use crate::cli::watches::follow::{Feed, Following};

/// Maximum length of a burst, in pauses. Without it, a steady stream would postpone the command for ever.
const PAUSES_MAX: u32 = 4;

/// As [`Following::next`], but waits until nothing has changed for `pause`, and returns only the last change.
pub(super) async fn last_of_next<F: Feed>(
    changes: &mut Following<F>,
    pause: Duration,
    context: &Context,
) -> Result<Option<Vec<F::Change>>, Refusal> {
    let Some(mut first) = changes.next(context).await? else { return Ok(None) };
    let Some(mut last) = first.pop() else { return Ok(Some(Vec::new())) };

    let runtime = &context.runtime;
    let latest_end = runtime.now() + pause * PAUSES_MAX;
    while runtime.now() < latest_end {
        let end = latest_end.min(runtime.now() + pause);
        // A feed keeps its place when a call is dropped or refused. So the command runs for the changes so far, and
        // the next call gets the later ones, the refusal or the end.
        let Ok(Ok(Some(mut more))) = runtime.timeout_at(end, changes.next(context)).await else { break };
        last = more.pop().unwrap_or(last);
    }
    Ok(Some(vec![last]))
}
