//! Schedules, which start flows.

use kv_client::flows::Schedule;

use crate::support::flows::schedules::INTERVAL;
use crate::support::flows::{SECOND, simulate};

#[test]
fn missed_times_are_caught_up_or_skipped() {
    for (seed, schedule, expected) in
        [(441, Schedule::interval(INTERVAL), 1), (442, Schedule::cron("*/3 * * * *").unwrap().catch_up(), 4)]
    {
        simulate(seed, async move |sim, [one, other]| {
            let first = sim.serve_report(&one, schedule.clone());
            sim.clock.sleep(SECOND).await;
            drop(first);
            for _ in 0..3 {
                sim.next_time().await;
            }
            assert_eq!(sim.names(), [""; 0]);
            let second = sim.serve_report(&other, schedule);
            sim.clock.sleep(SECOND).await;
            let next_ms = second.schedules().await.unwrap()[0].next_ms;
            assert!(next_ms > sim.clock.wall_ms(), "the missed times are over");
            sim.next_time().await;
            assert_eq!(sim.names().len(), expected);
        });
    }
}
