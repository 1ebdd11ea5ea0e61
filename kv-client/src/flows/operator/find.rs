//! Reads flows for operators: one with its steps, or all that a filter selects.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::info::{FlowState, FlowStatus, FoundFlow, StepInfo};
use super::place::FlowPlace;
use crate::Refusal;
use crate::api::Wanted;
use crate::flows::state::record::{StepRecord, unpack};
use crate::flows::state::report::Unsettled;
use crate::flows::state::scan::{ClaimedFlows, Scan};
use crate::flows::state::sleep;
use crate::flows::state::store::Store;

/// Selection of flows. A flow must meet all conditions that are set. The default selects the flows that have
/// not ended, and those that are stuck.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowFilter {
    /// States. [`FlowStatus::Running`] includes the flows that sleep. If there are none, all that have not ended
    /// and those that are stuck.
    pub states: BTreeSet<FlowStatus>,
    /// Name of the kind.
    pub kind: Option<String>,
    /// Earliest start, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Latest start, in milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
    /// Text in the id, the result, the error or the reason.
    pub text: Option<String>,
}

impl FlowFilter {
    pub(crate) fn selects(&self, flow: &FoundFlow) -> bool {
        let (info, status) = (&flow.info, flow.status());
        let has_state = match status {
            _ if self.states.is_empty() => !status.is_final(),
            FlowStatus::Sleeping => {
                self.states.contains(&status) || self.states.contains(&FlowStatus::Running)
            }
            _ => self.states.contains(&status),
        };
        has_state
            && self.kind.as_ref().is_none_or(|kind| *kind == info.kind)
            && self.since_ms.is_none_or(|since_ms| since_ms <= info.started_ms)
            && self.until_ms.is_none_or(|until_ms| info.started_ms <= until_ms)
            && self.text.as_ref().is_none_or(|text| has_text(flow, text.as_bytes()))
    }

    /// Returns whether the filter can select a flow with one of these states.
    fn selects_any(&self, states: &[FlowStatus]) -> bool {
        self.states.is_empty() || states.iter().any(|status| self.states.contains(status))
    }
}

/// Returns whether a text stands in a flow. Encoded data has texts as they are.
fn has_text(FoundFlow { info, sleeps_in, .. }: &FoundFlow, text: &[u8]) -> bool {
    let mut parts = vec![info.id.as_bytes(), sleeps_in.as_deref().unwrap_or_default().as_bytes()];
    match &info.state {
        FlowState::Done(data) | FlowState::Undone(data) => parts.push(data),
        FlowState::Stuck(stuck) | FlowState::Abandoned(stuck) => {
            parts.extend([stuck.reason.as_bytes(), stuck.step.as_deref().unwrap_or_default().as_bytes()]);
        }
        FlowState::Waiting | FlowState::Running | FlowState::Undoing => {}
    }
    if let Some(StepInfo { name, trouble, .. }) = &info.trouble {
        parts.extend([name.as_bytes(), trouble.as_deref().unwrap_or_default().as_bytes()]);
    }
    text.is_empty() || parts.iter().any(|part| part.windows(text.len()).any(|it| it == text))
}

/// Flows that a filter selects. Those that have not ended come first, each group in the order of the ids.
/// They are read page by page, so a search of any length needs little memory.
pub struct FlowSearch {
    store: Store,
    pub(crate) filter: FlowFilter,
    /// Steps in trouble, by flow.
    unsettled: BTreeMap<String, Unsettled>,
    unfinished: Option<ClaimedFlows>,
    ended: Option<Scan>,
}

impl FlowSearch {
    /// Begins a search at the first flow, or at the place `from`.
    pub(crate) async fn new(
        store: &Store,
        filter: FlowFilter,
        from: Option<&FlowPlace>,
    ) -> Result<Self, Refusal> {
        use FlowStatus::{Abandoned, Done, Running, Sleeping, Stuck, Undoing, Undone, Waiting};
        let (mut unsettled, mut unfinished, mut ended) = (BTreeMap::new(), None, None);
        let from_ended = from.filter(|from| from.has_ended).map(|from| &*from.id);
        let from_active = from.filter(|from| !from.has_ended).map_or("", |from| &from.id);
        if from_ended.is_none() && filter.selects_any(&[Waiting, Running, Sleeping, Undoing]) {
            unfinished = Some(ClaimedFlows::new(store, from_active).await?);
            for step in reported(store).await? {
                unsettled.entry(step.flow.clone()).or_insert(step);
            }
        }
        if filter.selects_any(&[Done, Undone, Stuck, Abandoned]) {
            // The marks of stuck flows are few.
            let has_others = filter.states.iter().any(|status| status.is_final());
            let group = if has_others { "ended" } else { "stuck" };
            let keys = store.keys.group_from(group, from_ended.unwrap_or_default());
            let at = unfinished.as_ref().map(ClaimedFlows::at);
            ended = Some(Scan::new(&store.client, keys, Wanted::Values, at).await?);
        }
        Ok(Self { store: store.clone(), filter, unsettled, unfinished, ended })
    }

    /// Returns the next flow; `None` if there are no more.
    ///
    /// # Errors
    /// Fails if a read was not served in time.
    pub async fn next(&mut self) -> Result<Option<FoundFlow>, Refusal> {
        while let Some(found) = self.next_of_all().await? {
            if let Some(flow) = found.filter(|flow| self.filter.selects(flow)) {
                return Ok(Some(flow));
            }
        }
        Ok(None)
    }

    /// Returns the next flow, or `Some(None)` for one that this version cannot read.
    pub(crate) async fn next_of_all(&mut self) -> Result<Option<Option<FoundFlow>>, Refusal> {
        if let Some(unfinished) = &mut self.unfinished {
            if let Some((item, claim)) = unfinished.next().await? {
                let Some((_, id)) = self.store.keys.split(&item.key) else { return Ok(Some(None)) };
                let mut found = FoundFlow::unfinished(id, &item, claim.as_ref());
                if let Some(flow) = &mut found {
                    flow.info.trouble = self.unsettled.remove(id).map(StepInfo::unsettled);
                }
                return Ok(Some(found));
            }
            self.unfinished = None;
        }
        let Some(ended) = &mut self.ended else { return Ok(None) };
        let Some(item) = ended.next().await? else { return Ok(None) };
        let Some((_, id)) = self.store.keys.split(&item.key) else { return Ok(Some(None)) };
        match unpack(&item) {
            Ok(ended) => Ok(Some(Some(FoundFlow::ended(id, ended)))),
            // The flow got stuck with an earlier version, whose mark is empty.
            Err(_) if item.value.as_ref().is_some_and(Bytes::is_empty) => {
                Ok(Some(show(&self.store, id).await?.map(|(flow, _)| flow)))
            }
            Err(_) => Ok(Some(None)),
        }
    }
}

/// Returns the steps that workers attempt without success.
async fn reported(store: &Store) -> Result<Vec<Unsettled>, Refusal> {
    let (reports, _) = store.items(store.keys.reports()).await?;
    Ok(reports.iter().filter_map(|report| unpack::<Vec<Unsettled>>(report).ok()).flatten().collect())
}

/// Returns a flow with its steps, in the order in which they began. Those of an ended flow are removed.
pub(crate) async fn show(store: &Store, id: &str) -> Result<Option<(FoundFlow, Vec<StepInfo>)>, Refusal> {
    let flow = match store.item(&store.keys.active(id)).await?.0 {
        Some(item) => {
            let claim = store.item(&store.keys.claim(id)).await?.0;
            FoundFlow::unfinished(id, &item, claim.as_ref())
        }
        None => {
            let ended = store.item(&store.keys.ended(id)).await?.0;
            ended.and_then(|item| Some(FoundFlow::ended(id, unpack(&item).ok()?)))
        }
    };
    let Some(mut flow) = flow else { return Ok(None) };
    let (items, _) = store.items(store.keys.steps(id)).await?;
    let mut steps: Vec<_> = items
        .iter()
        .filter_map(|item| {
            let (_, name) = store.keys.split(&item.key)?.1.split_once('/')?;
            Some((name, unpack::<StepRecord>(item).ok()?))
        })
        .collect();
    steps.sort_unstable_by_key(|(_, step)| step.began);
    let mut steps: Vec<_> = steps.into_iter().map(|(name, step)| StepInfo::new(name, step)).collect();
    if flow.info.ended_ms.is_some() {
        return Ok(Some((flow, steps)));
    }
    flow.wakes_ms = sleep::ends_ms(store, flow.timer).await;
    for unsettled in reported(store).await?.into_iter().filter(|step| step.flow == id) {
        let unsettled = StepInfo::unsettled(unsettled);
        match steps.iter_mut().find(|step| step.name == unsettled.name) {
            // The report is older than the record.
            Some(step) if step.failures >= unsettled.failures => continue,
            Some(step) => (step.failures, step.trouble) = (unsettled.failures, unsettled.trouble.clone()),
            None => continue,
        }
        flow.info.trouble.get_or_insert(unsettled);
    }
    Ok(Some((flow, steps)))
}
