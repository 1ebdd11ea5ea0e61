//! Helpers of the tests in `flows::waiting`.

use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use kv_client::flows::{FlowOutcome, Flows};

use super::{SECOND, Simulation, TRIP};

pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

impl Simulation {
    /// Returns the lease of the claim of a flow, if no worker has the flow while it waits.
    pub(crate) fn parked(&self, id: &str) -> Option<u64> {
        let claim = self.table.lock().keyspace.present.get(format!("flows/claims/{id}").as_bytes())?.clone();
        claim.lease.filter(|_| claim.value.is_some_and(|step| !step.is_empty()))
    }

    pub(crate) async fn until_parked(&self, id: &str) {
        self.until(|| self.parked(id).is_some()).await;
    }

    /// Serves a function that pays, and waits for the key `permits/COUNT`. It holds a part of `memory` meanwhile.
    pub(crate) fn serve_permit(&self, client: &Client, memory: &Arc<()>) -> Flows {
        let memory = Arc::clone(memory);
        self.serve(Flows::new(client), move |sim, flow, count| {
            let memory = Arc::clone(&memory);
            async move {
                flow.step("pay", |once| sim.call("pay", once, Ok(1)))
                    .undo(|once, _| sim.call("refund", once, Ok(0)))
                    .await?;
                let permit = flow.wait_for("permit", format!("permits/{count}")).await;
                drop(memory);
                Ok(permit.len() as u32)
            }
        })
    }

    /// Returns the outcome of a flow, which must end within a second.
    pub(crate) async fn ends_at_once(&self, flows: &Flows, id: &str, count: u32) -> FlowOutcome<u32, String> {
        let outcome = self.clock.timeout(SECOND, flows.run(TRIP, id, count)).await;
        outcome.unwrap_or_else(|_| panic!("{id} does not end: {:?}", self.keys())).unwrap()
    }
}

pub(crate) async fn permit(client: &Client, number: u32) {
    client.put(format!("permits/{number}"), "yes").await.committed().unwrap();
}
