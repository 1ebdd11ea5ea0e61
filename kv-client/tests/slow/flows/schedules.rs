//! Schedules, which start flows.

use kv_client::Client;
use kv_client::flows::Schedule;

use crate::support::flows::schedules::INTERVAL;
use crate::support::flows::{SECOND, simulate};

#[test]
fn the_flow_of_each_time_starts_once_for_all_workers() {
    simulate(440, async |sim, clients: [Client; 3]| {
        let schedule = Schedule::interval(INTERVAL);
        let workers: Vec<_> =
            clients.iter().map(|client| sim.serve_report(client, schedule.clone())).collect();
        sim.clock.sleep(SECOND).await;
        for count in 1..=3 {
            sim.next_time().await;
            assert_eq!(sim.names().len(), count);
        }
        let schedules = workers[0].schedules().await.unwrap();
        assert_eq!((&*schedules[0].name, &*schedules[0].schedule), ("quick/report", "every 180 s"));
        let now_ms = sim.clock.wall_ms();
        assert!((now_ms..now_ms + 180_000).contains(&schedules[0].next_ms));
        let ended: Vec<_> = sim.keys().into_iter().filter(|key| key.starts_with("flows/ended/")).collect();
        assert_eq!(ended.len(), 3);
        assert!(ended[0].starts_with("flows/ended/quick:report@") && ended[0].ends_with(":00Z"), "{ended:?}");
    });
}
