//! Pages of flows, for programs that show them. A page is read quickly, however many flows there are.

use super::find::{FlowFilter, FlowSearch};
use super::info::{FlowState, FoundFlow};
use super::place::FlowPlace;
use crate::Refusal;
use crate::api::{PAGE_SIZE_FULL, Wanted};
use crate::flows::state::sleep;
use crate::flows::state::store::Store;

/// Part of the flows that a filter selects.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FlowPage {
    /// Flows in the order of a [`FlowSearch`], with [`FoundFlow::wakes_ms`] and [`FoundFlow::last_step`].
    pub flows: Vec<FoundFlow>,
    /// Begin of the next page; `None` if this is the last one.
    pub next: Option<FlowPlace>,
}

/// Returns up to `limit` flows. The page ends earlier if their data is large, or after [`SEARCHED_MAX`] flows.
pub(crate) async fn read(
    store: &Store,
    filter: FlowFilter,
    from: Option<&FlowPlace>,
    limit: usize,
) -> Result<FlowPage, Refusal> {
    let mut search = FlowSearch::new(store, filter, from).await?;
    let (mut found, mut next, mut searched, mut size) = (Vec::new(), None, 0, 0);
    while let Some(flow) = search.next_of_all().await? {
        let Some(flow) = flow else { continue };
        let is_selected = search.filter.selects(&flow);
        let is_full = found.len() >= limit || size >= PAGE_SIZE_FULL;
        if searched == SEARCHED_MAX || is_selected && is_full {
            next = Some(FlowPlace::of(&flow));
            break;
        }
        searched += 1;
        if is_selected {
            size += data_size(&flow.info.state);
            found.push(flow);
        }
    }
    let detail = |flow| store.runtime().spawn("details of a flow", detailed(store.clone(), flow));
    let details: Vec<_> = found.iter().cloned().map(detail).collect();
    let mut flows = Vec::new();
    for (flow, detailed) in found.into_iter().zip(details) {
        flows.push(detailed.await.unwrap_or(flow));
    }
    Ok(FlowPage { flows, next })
}

/// Returns a flow with the end of its sleep, or else with its last step. They are missing if they cannot be read.
async fn detailed(store: Store, mut flow: FoundFlow) -> FoundFlow {
    if flow.sleeps_in.is_some() {
        flow.wakes_ms = sleep::ends_ms(&store, flow.timer).await;
    } else if flow.info.ended_ms.is_none() {
        flow.last_step = last_step(&store, &flow.info.id).await;
    }
    flow
}

/// Returns the name of the step that began last.
async fn last_step(store: &Store, id: &str) -> Option<String> {
    let (steps, _) = store.client.read_all(store.keys.steps(id), Wanted::Keys).await.ok()?;
    let last =
        steps.iter().filter(|step| step.key != store.keys.input(id)).max_by_key(|step| step.created)?;
    let (_, name) = store.keys.split(&last.key)?.1.split_once('/')?;
    Some(name.to_owned())
}

fn data_size(state: &FlowState) -> usize {
    match state {
        FlowState::Done(data) | FlowState::Undone(data) => data.len(),
        _ => 0,
    }
}

/// Maximum number of flows that are searched for one page.
const SEARCHED_MAX: usize = 20_000;
