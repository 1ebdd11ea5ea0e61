//! Choice of the one member and cause that `slow` names.

use serde::Serialize;

use crate::api::{MemberTimes, Roster};
use crate::console::survey::names;

/// Mean time from which a stage counts as slow.
const SLOW_US: u64 = 20_000;
/// Mean lateness of timers from which a member counts as starved.
const STARVED_US: u64 = 10_000;
/// A starved member also seems to have a slow disk and link, because each stage waits for a processor several times.
/// These are blamed only if they take longer than this many waits.
const WAITS_PER_STAGE: u64 = 4;

/// Reason why a member is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// Its syncs take long.
    Disk,
    /// Its round trips take long.
    Link,
    /// Its timers are late.
    Processor,
    /// Its rounds of entries take long.
    Apply,
    /// Requests wait for their turn, although no stage is slow.
    Load,
}

/// Conclusion from the times of all members.
#[derive(Clone, Debug, Serialize)]
pub struct Diagnosis {
    /// Id of the slow member, if there is one.
    pub member: Option<u64>,
    /// Reason why it is slow.
    pub cause: Option<Cause>,
    /// One sentence for people.
    pub message: String,
}

struct Suspect<'a> {
    member: &'a MemberTimes,
    cause: Cause,
    time_us: u64,
}

/// Names the slowest stage of any member. `missing` has the addresses of the members without times.
pub(super) fn diagnose(members: &[MemberTimes], missing: &[String], roster: &Roster) -> Diagnosis {
    let mut suspects = Vec::new();
    for member in members {
        let stages = [
            (Cause::Disk, member.sync.mean_us.max(member.sync.latest_us).max(member.stalled_us)),
            (Cause::Processor, member.processor.mean_us),
            (Cause::Apply, member.apply.mean_us),
            (Cause::Load, member.admission.mean_us),
        ];
        suspects.extend(stages.map(|(cause, time_us)| Suspect { member, cause, time_us }));
        suspects.extend(slowest_link(member, members));
    }

    suspects.retain(Suspect::is_slow);
    let worst = suspects.iter().max_by_key(|suspect| suspect.rank());
    let message = match &worst {
        Some(worst) => {
            let is_alike =
                |other: &&Suspect<'_>| other.cause == worst.cause && other.time_us >= worst.time_us / 2;
            match suspects.iter().filter(is_alike).count() {
                1 => format!("{}.", worst.finding(roster)),
                count => {
                    format!(
                        "{}; {count} of {} members have this problem.",
                        worst.finding(roster),
                        members.len()
                    )
                }
            }
        }
        None if missing.is_empty() => "No member is slow.".to_owned(),
        None => {
            format!("No member that answered is slow, but the times of {} are unknown.", missing.join(", "))
        }
    };
    Diagnosis { member: worst.as_ref().map(|it| it.member.id), cause: worst.map(|it| it.cause), message }
}

/// Returns the member that is farthest from `leader`, or the leader itself if it is far from all of several members.
fn slowest_link<'a>(leader: &'a MemberTimes, members: &'a [MemberTimes]) -> Option<Suspect<'a>> {
    // The estimate for a member that does not answer is old.
    let links = leader.round_trips.iter().filter_map(|trip| {
        let member = members.iter().find(|member| member.id == trip.to)?;
        Some(Suspect { member, cause: Cause::Link, time_us: trip.time_us })
    });
    let mut links: Vec<_> = links.collect();
    links.sort_by_key(|link| link.time_us);

    let farthest = links.pop()?;
    match links.first() {
        Some(nearest) if nearest.is_slow() && nearest.time_us >= farthest.time_us / 2 => {
            Some(Suspect { member: leader, cause: Cause::Link, time_us: nearest.time_us })
        }
        _ => Some(farthest),
    }
}

impl Suspect<'_> {
    fn is_slow(&self) -> bool {
        let limit_us = if self.cause == Cause::Processor { STARVED_US } else { SLOW_US };
        self.time_us >= limit_us
    }

    fn rank(&self) -> u64 {
        match self.cause {
            // Any slow stage makes requests queue up.
            Cause::Load => 0,
            Cause::Processor => self.time_us.saturating_mul(WAITS_PER_STAGE),
            Cause::Disk | Cause::Link | Cause::Apply => self.time_us,
        }
    }

    fn finding(&self, roster: &Roster) -> String {
        let MemberTimes { id, address, leader, .. } = self.member;
        let role = if *leader { ", the leader," } else { "" };
        let finding = match self.cause {
            Cause::Disk => "has a slow disk: a sync takes",
            Cause::Link => "has a slow link: a round trip takes",
            Cause::Processor => "is short of processor time: its timers are late by",
            Cause::Apply => "applies writes slowly: a round takes",
            Cause::Load => "is overloaded: the wait for admission takes",
        };
        let mut name = names::node(roster, *id);
        // It begins the sentence.
        name[..1].make_ascii_uppercase();
        format!("{name} at {address}{role} {finding} {} ms", self.time_us / 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_blamed_only_if_no_stage_explains_it() {
        let mut members =
            [1, 2].map(|id| MemberTimes { id, address: format!("kv{id}:7301"), ..MemberTimes::default() });
        members[0].admission.mean_us = 900_000;
        assert_eq!(diagnose(&members, &[], &Roster::default()).cause, Some(Cause::Load));

        members[1].sync.mean_us = 80_000;
        assert_eq!(
            diagnose(&members, &[], &Roster::default()).message,
            "Node 2 at kv2:7301 has a slow disk: a sync takes 80 ms."
        );

        members[0].sync.latest_us = 90_000;
        assert_eq!(
            diagnose(&members, &[], &Roster::default()).message,
            "Node 1 at kv1:7301 has a slow disk: a sync takes 90 ms; 2 of 2 members have this problem."
        );
    }
}
