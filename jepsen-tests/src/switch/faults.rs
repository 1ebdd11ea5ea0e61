//! Faults that come at random times, whatever the operator does.

use std::convert::Infallible;
use std::time::Duration;

use rpc_core::random::SeededRandom;

use super::sites::{Site, Sites, Trouble};

/// Causes one trouble after the other.
pub(super) async fn run(sites: Sites, mut random: SeededRandom) -> Infallible {
    loop {
        sites.clock().sleep(time_between(&mut random, 500, 3_500)).await;
        let duration = time_between(&mut random, 100, 1_500);
        sites.suffer(draw(&sites, &mut random), duration);
        sites.clock().sleep(duration).await;
    }
}

/// Draws a trouble. Most troubles of single nodes hit a leader.
pub(super) fn draw(sites: &Sites, random: &mut SeededRandom) -> Trouble {
    let site = Site::BOTH[random.below(2) as usize];
    let mut nodes = site.nodes();
    random.shuffle(&mut nodes);
    let leader = sites.leader(site).unwrap_or(nodes[0]);
    match random.below(13) {
        0..3 => Trouble::Down(vec![leader]),
        3 => Trouble::Down(vec![nodes[0]]),
        4 => Trouble::Down(nodes),
        5 => Trouble::Paused(leader),
        6 => Trouble::Isolated(leader),
        7 => Trouble::Isolated(nodes[0]),
        8 => Trouble::Cut(nodes),
        9 => Trouble::Cut(vec![leader]),
        10 => Trouble::Mute(site),
        11 => Trouble::SlowDisks(site),
        _ => Trouble::Lossy,
    }
}

/// Draws a time between two numbers of milliseconds.
pub(super) fn time_between(random: &mut SeededRandom, least_ms: u64, most_ms: u64) -> Duration {
    Duration::from_millis(random.between(least_ms, most_ms))
}
