//! Removal of old backups.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use crate::archive::Archive;
use crate::chains::artifact::Artifact;
use crate::chains::catalogue::Catalogue;
use crate::error::Error;
use crate::format::name::{HOUR_MS, Kind, Position};
use crate::hold::Holds;
use crate::notice::Notice;

/// Numbers of hours, days and weeks whose first full snapshot is kept. The time between two snapshots counts only up to
/// their schedule's interval, so neither a pause of the backups nor a wrong clock makes old ones go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    /// Hours, at least one. All changes since the first of these snapshots are kept too.
    pub hours: usize,
    /// Days, in UTC.
    pub days: usize,
    /// Weeks, which begin on Monday.
    pub weeks: usize,
}

impl Default for Keep {
    fn default() -> Self {
        Self { hours: 24, days: 7, weeks: 4 }
    }
}

/// End of a run of the retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pruned {
    /// Nothing is left to remove.
    Done,
    /// A reader is at work, so the rest must wait.
    Held,
}

/// Retention of one series, as one leader runs it.
#[derive(Debug)]
pub struct Pruner {
    policy: Policy,
    holds: Holds,
    /// Position up to which the segments that stand in for removed snapshots were read.
    checked_until: Position,
}

#[derive(Clone, Copy, Debug)]
struct Policy {
    keep: Keep,
    /// Scheduled time between two full snapshots.
    interval: Duration,
}

impl Pruner {
    /// Creates a retention that has seen nothing yet, for a full snapshot every `interval`.
    pub fn new(keep: Keep, interval: Duration) -> Self {
        Self {
            policy: Policy { keep, interval },
            holds: Holds::default(),
            checked_until: Position::default(),
        }
    }

    /// Removes the pieces that are not kept, and what failed uploads have left. The newest full snapshot always stays with its
    /// changes, so that there is a chain that can be restored.
    ///
    /// The catalogue must be whole, and have only the caller's history. The caller must not be uploading a full snapshot.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn prune(&mut self, archive: &Archive, mut catalogue: Catalogue) -> Result<Pruned, Error> {
        remove_leftovers(archive, &catalogue).await?;
        let Some(newest) = catalogue.fulls.last().cloned() else { return Ok(Pruned::Done) };
        if outdated(&catalogue, self.policy).is_empty() || !catalogue.is_intact(archive, &newest).await? {
            return Ok(Pruned::Done);
        }
        let spared = check_keepers(archive, &mut catalogue, self.policy).await;
        self.check_bridges(archive, &mut catalogue).await?;

        let mut next_look = archive.runtime.now();
        for artifact in
            outdated(&catalogue, self.policy).into_iter().filter(|artifact| !spared.contains(artifact))
        {
            assert!(
                artifact.end <= newest.end && *artifact != newest,
                "{} is in the newest chain",
                artifact.path
            );
            for piece in catalogue.pieces_of(archive, artifact).await? {
                // Each reader begins with a snapshot, and those go first.
                if piece.kind == Kind::Full || archive.runtime.now() >= next_look {
                    if self.holds.is_held(archive).await? {
                        return Ok(Pruned::Held);
                    }
                    next_look = archive.runtime.now() + HOLD_CHECK_INTERVAL;
                }
                piece.remove(archive).await?;
            }
        }
        Ok(Pruned::Done)
    }

    /// Reads the segments that lead from a snapshot that stays to a later one that goes, and reports those that are damaged.
    /// The later snapshot is then the only way to the changes after it, and stays too.
    async fn check_bridges(&mut self, archive: &Archive, catalogue: &mut Catalogue) -> Result<(), Error> {
        let outdated: BTreeSet<&str> =
            outdated(catalogue, self.policy).iter().map(|it| &it.path[..]).collect();
        let stays = |artifact: &Artifact| !outdated.contains(&artifact.path[..]);
        let mut damaged = Vec::new();
        let mut kept = None;
        for full in &catalogue.fulls {
            if stays(full) {
                kept = Some(full.end);
                continue;
            }
            let Some(after) = kept.map(|kept| self.checked_until.max(kept)) else { continue };
            let is_bridge =
                |segment: &&Artifact| after < segment.end && segment.begin() < full.end && stays(segment);
            for bridge in catalogue.segments.iter().filter(is_bridge) {
                if !archive.keys().has(&bridge.key_id) || catalogue.is_doubted(bridge) {
                    continue;
                }
                for segment in catalogue.pieces_of(archive, bridge).await? {
                    match segment.is_sound(archive).await {
                        Ok(true) => {}
                        Ok(false) | Err(Error::Unreadable { .. }) => damaged.push(segment),
                        Err(error) => return Err(error),
                    }
                }
            }
            // Until the notices are stored, a later run must find the damage again.
            if damaged.is_empty() {
                self.checked_until = self.checked_until.max(full.end);
            }
        }

        for segment in damaged {
            let notice = Notice::Damaged(segment.name().to_owned());
            // A full target takes none, and must be pruned all the same.
            let _ = notice.post(archive, catalogue.series).await;
            catalogue.notices.push(notice);
            // Within a run, the segment would not end its chain.
            catalogue.expand(archive, |run| (run.begin()..=run.end).contains(&segment.end)).await?;
        }
        Ok(())
    }
}

/// Removes what no reader needs. It may be what fills the target.
async fn remove_leftovers(archive: &Archive, catalogue: &Catalogue) -> io::Result<()> {
    for artifact in abandoned(catalogue) {
        artifact.remove(archive).await?;
    }
    for notice in &catalogue.notices {
        if matches!(notice, Notice::Damaged(name) if catalogue.artifacts().all(|artifact| artifact.name() != name))
        {
            notice.withdraw(archive, catalogue.series).await?;
        }
    }
    Ok(())
}

/// Returns the unfinished pieces that nobody will finish.
fn abandoned(catalogue: &Catalogue) -> Vec<&Artifact> {
    let last_segment = catalogue.segments.iter().map(|segment| segment.end).max();
    let is_abandoned = |artifact: &&Artifact| match artifact.kind {
        Kind::Full => true,
        // A later one may be on its way.
        Kind::Changes(_) => Some(artifact.end) <= last_segment,
    };
    catalogue.unfinished.iter().filter(is_abandoned).collect()
}

/// Reads the end of each snapshot that is kept in the place of the next one, and excludes those that are damaged. Returns
/// the snapshots that must stay too, because the one in their place cannot be read.
async fn check_keepers(archive: &Archive, catalogue: &mut Catalogue, policy: Policy) -> Vec<Artifact> {
    let (mut checked, mut spared) = (Vec::new(), Vec::new());
    while let Some((keeper, next)) =
        keepers(catalogue, policy).into_iter().find(|(it, _)| !checked.contains(it))
    {
        // One whose key was dropped is kept for whoever still has that key.
        if archive.keys().has(&keeper.key_id) {
            match catalogue.is_intact(archive, &keeper).await {
                Ok(true) => {}
                Ok(false) if is_still_damaged(archive, catalogue, &keeper).await => {
                    catalogue.exclude(|artifact| (*artifact == keeper).then(|| "damaged".to_owned()));
                }
                Ok(false) | Err(_) => spared.push(next),
            }
        }
        checked.push(keeper);
    }
    spared
}

/// Looks at a piece a second time. It also seems to be damaged while its folder has lost its mount.
async fn is_still_damaged(archive: &Archive, catalogue: &Catalogue, artifact: &Artifact) -> bool {
    artifact.is_present(archive).await && matches!(catalogue.is_intact(archive, artifact).await, Ok(false))
}

/// Returns each snapshot that stays while the next one goes, with that one.
fn keepers(catalogue: &Catalogue, policy: Policy) -> Vec<(Artifact, Artifact)> {
    let outdated = outdated(catalogue, policy);
    let pairs = catalogue.fulls.iter().zip(catalogue.fulls.iter().skip(1));
    pairs
        .filter(|(full, next)| !outdated.contains(full) && outdated.contains(next))
        .map(|(full, next)| (full.clone(), next.clone()))
        .collect()
}

/// Returns the pieces to remove.
fn outdated(catalogue: &Catalogue, policy: Policy) -> Vec<&Artifact> {
    let Some(newest) = catalogue.fulls.last() else { return Vec::new() };
    let Policy { keep, interval } = policy;
    let hourly = first_of_periods(catalogue, keep.hours.max(1), HOUR_MS, interval);
    let daily = first_of_periods(catalogue, keep.days, DAY_MS, interval);
    let weekly = first_of_periods(catalogue, keep.weeks, 7 * DAY_MS, interval);
    // From here on, every moment stays restorable.
    let window = hourly.fulls.iter().map(|full| full.end).fold(newest.end, Ord::min);
    let mut outdated = Vec::new();
    let mut reached = None;
    for full in &catalogue.fulls {
        let is_scheduled = [&hourly, &daily, &weekly].iter().any(|kept| kept.fulls.contains(&full));
        // The changes after a gap are of no use without the snapshot that follows it.
        let follows_gap = full.end >= window && reached < Some(full.end);
        if !is_scheduled && !follows_gap && full != newest {
            outdated.push(full);
        } else if follows_gap {
            let chain = catalogue.chain_from(full);
            let sound = chain.segments.iter().take_while(|segment| !catalogue.is_doubted(segment));
            reached = Some(sound.last().map_or(full.end, |segment| segment.end));
        }
    }
    let broken = catalogue.broken.iter().map(|(artifact, _)| artifact);
    outdated.extend(broken.filter(|artifact| artifact.end <= window));
    // With fewer hours, earlier changes belong to a snapshot that is missing, and that may be put back.
    if hourly.is_complete {
        outdated.extend(catalogue.segments.iter().filter(|artifact| artifact.end <= window));
    }
    outdated
}

/// Full snapshots that are kept for the last hours, days or weeks.
struct Kept<'a> {
    fulls: Vec<&'a Artifact>,
    /// They reach as far back as they should.
    is_complete: bool,
}

/// Returns the first full snapshot in each of the last `count` periods. If `interval` is longer than a period, a snapshot also
/// stands for the periods until the next one was due.
fn first_of_periods(catalogue: &Catalogue, count: usize, period_ms: u64, interval: Duration) -> Kept<'_> {
    let mut firsts = BTreeMap::new();
    for full in &catalogue.fulls {
        // The Unix epoch was a Thursday.
        firsts.entry(full.time_ms.saturating_add(3 * DAY_MS) / period_ms).or_insert(full);
    }
    // The log decides which are the last ones: a clock may have been ahead.
    let mut firsts: Vec<(u64, &Artifact)> = firsts.into_iter().collect();
    firsts.sort_by_key(|(_, full)| std::cmp::Reverse(full.end));

    let periods_max = (interval.as_millis() as u64).div_ceil(period_ms).max(1);
    let mut periods_left = count as u64;
    let mut next_period = 0u64;
    let mut fulls = Vec::new();
    for (period, full) in firsts {
        if periods_left == 0 {
            break;
        }
        periods_left = periods_left.saturating_sub(next_period.saturating_sub(period).clamp(1, periods_max));
        next_period = period;
        fulls.push(full);
    }
    Kept { fulls, is_complete: periods_left == 0 }
}

const DAY_MS: u64 = 24 * HOUR_MS;
/// Time between two looks for readers.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(500);
