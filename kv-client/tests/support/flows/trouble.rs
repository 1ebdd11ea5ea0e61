//! Helpers of the tests in `flows::trouble`.

use kv_client::Client;
use kv_client::flows::{FlowInfo, Flows};

use super::{SECOND, Simulation};

impl Simulation {
    /// Serves a function that pays, rents a car and sends a parcel, whose carrier may not answer. It waits 10 s
    /// for that.
    pub(crate) fn serve_parcels(&self, client: &Client) -> Flows {
        self.serve(Flows::new(client), async |sim, flow, _| {
            let sim = &sim;
            flow.step("pay", |once| sim.call("pay", once, Ok(1)))
                .undo(|once, _| sim.call("refund", once, Ok(0)))
                .independent()
                .await?;
            flow.step("rent", |once| sim.call("rent", once, Ok(1)))
                .undo(|once, _| sim.call("return", once, Ok(0)))
                .await?;
            let send = flow.step("send", |_| async { sim.answer(1) });
            tokio::select! {
                biased;
                sent = send => sent,
                () = flow.sleep("limit", 10 * SECOND) => Err("full".to_owned()),
            }
        })
    }

    pub(crate) async fn state(&self, flows: &Flows, id: &str) -> FlowInfo {
        flows.show(id).await.unwrap().unwrap().0
    }
}
