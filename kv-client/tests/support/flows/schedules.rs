//! Helpers of the tests in `flows::schedules`.

use std::time::Duration;

use kv_client::Client;
use kv_client::flows::{Flow, Flows, Schedule};

use super::{SECOND, Simulation};

pub(crate) const INTERVAL: Duration = Duration::from_secs(180);

impl Simulation {
    /// Serves a schedule whose flows call a service.
    pub(crate) fn serve_report(&self, client: &Client, schedule: Schedule) -> Flows {
        let sim = self.clone();
        Flows::new(client).every("quick/report", schedule, move |flow: Flow, time_ms| {
            let sim = sim.clone();
            async move {
                assert_eq!(time_ms % 180_000, 0);
                flow.step("send", |once| sim.call("send", once, Ok(1))).await
            }
        })
    }

    /// Waits until 90 s after the next time, by the wall clock. Then it is missed, if no flow was started.
    pub(crate) async fn next_time(&self) {
        let left_ms = 180_000 - self.clock.wall_ms() % 180_000;
        self.clock.sleep(Duration::from_millis(left_ms) + 90 * SECOND).await;
    }
}
