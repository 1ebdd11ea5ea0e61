//! The faults of all nodes as one list, for `fault` and `status`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::Refusal;
use kv_client::api::{KvNodeClient, MemberFault, MemberFaults, MemberFaultsRequest, Roster, Status};
use rpc_core::driver::fault::Direction;
use rpc_core::rpc::CallError;
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::names;
use crate::cli::common::nodes::{self, NodeAnswer};

/// Fault of one direction of a link. It is also its JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(in crate::cli) struct ActiveFault {
    from: u64,
    to: u64,
    cut: bool,
    loss_ppm: u32,
    delay_us: u32,
    at_next_write: bool,
    left_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Answers {
    pub(super) faults: Vec<ActiveFault>,
    /// Nodes whose faults are known.
    pub(super) nodes: BTreeSet<u64>,
    pub(super) refusal: Option<Refusal>,
}

/// Returns the faults of the nodes that tell them.
pub(in crate::cli) async fn ask(
    context: &Context,
    asked: &[NodeAnswer<Status>],
    timeout: Duration,
) -> Vec<ActiveFault> {
    change(context, asked, timeout, |_| MemberFaultsRequest::default()).await.faults
}

/// Sends each node that allows faults the request for its id.
pub(super) async fn change(
    context: &Context,
    asked: &[NodeAnswer<Status>],
    timeout: Duration,
    request: impl Fn(u64) -> MemberFaultsRequest,
) -> Answers {
    let deadline = context.runtime.now() + timeout;
    let calls = asked.iter().map(async |node| {
        let status = node.answer.as_ref().ok()?;
        if !status.faults_enabled {
            return Some((status.id, Ok(MemberFaults::default())));
        }
        let address = nodes::address(&context.client, &context.runtime, &node.name, deadline).await.ok()?;
        let service: KvNodeClient = context.client.service(address);
        Some((status.id, service.member_faults(request(status.id)).deadline(deadline).await))
    });

    let mut answers = Answers::default();
    for (id, answer) in join_all(calls).await.into_iter().flatten() {
        match answer {
            Ok(MemberFaults { faults }) => {
                answers.nodes.insert(id);
                answers.faults.extend(faults.into_iter().map(|fault| ActiveFault::of(id, fault)));
            }
            Err(CallError::Method(error)) => answers.refusal = Some(error.into()),
            Err(CallError::Rpc(_)) => {}
        }
    }
    answers.faults.sort_unstable();
    // Both ends report a cut.
    answers.faults.dedup_by(|next, kept| next.is_like(kept));
    answers
}

/// Returns a line for each fault. One that is the same in both directions has a single line.
pub(in crate::cli) fn lines(faults: &[ActiveFault], roster: &Roster) -> Vec<String> {
    let mut lines = Vec::new();
    for fault in faults {
        let reverse = ActiveFault { from: fault.to, to: fault.from, ..*fault };
        let is_mutual = faults.iter().any(|other| other.is_like(&reverse));
        if is_mutual && fault.from > fault.to {
            continue;
        }
        let [from, to] = [fault.from, fault.to].map(|id| names::node(roster, id));
        lines.push(format!("{from} {} {to}: {}", if is_mutual { "<->" } else { "->" }, fault.effect()));
    }
    lines
}

impl ActiveFault {
    fn of(own: u64, MemberFault { node, direction, policy, left_ms, at_next_write }: MemberFault) -> Self {
        let [from, to] = if direction == Direction::Outgoing { [own, node] } else { [node, own] };
        Self {
            from,
            to,
            cut: policy.cut,
            loss_ppm: policy.loss,
            delay_us: policy.delay_max_us,
            at_next_write,
            left_ms,
        }
    }

    /// Nodes get an order at slightly different times.
    fn is_like(&self, other: &Self) -> bool {
        let end_ms = |fault: &Self| fault.left_ms.unwrap_or(u64::MAX);
        end_ms(self).abs_diff(end_ms(other)) < 1_000 && *self == Self { left_ms: self.left_ms, ..*other }
    }

    fn effect(&self) -> String {
        let kind = if self.cut {
            "cut".to_owned()
        } else if self.loss_ppm > 0 {
            format!("{}% loss", f64::from(self.loss_ppm) / 10_000.0)
        } else {
            format!("{} ms delay", self.delay_us / 1_000)
        };
        let begin = if self.at_next_write { " at the next write" } else { "" };
        let end = self.left_ms.map(|ms| format!(", for {} s", ms.div_ceil(1_000))).unwrap_or_default();
        format!("{kind}{begin}{end}")
    }
}
