//! Verification of the newest chain of a running cluster, with bounded traffic.
//!
//! Each round reads the parts that are new, and a few that it has read before, because objects also decay.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use kv_server_machine::record::Record;
use rpc_core::runtime::Instant;

use crate::archive::Archive;
use crate::chains::artifact::Artifact;
use crate::chains::catalogue::{Catalogue, Until};
use crate::error::Error;
use crate::format::name::Kind;
use crate::plant;
use crate::proof::cause;

/// Knowledge of one node about the newest chain.
#[derive(Debug)]
pub struct Scrubber {
    /// Intact parts by their names.
    sound: BTreeMap<String, SoundPart>,
    /// Parts that the present pass has not read again yet.
    pass: VecDeque<String>,
    pass_begun: Instant,
    /// Time up to which the traffic of the passes is paid for.
    paid_until: Instant,
}

#[derive(Debug)]
struct SoundPart {
    size: u64,
    /// Revisions that begin in it.
    revisions: Range<u64>,
}

/// Result of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scrubbed {
    /// Newest revision in the target if it can be restored, and otherwise a sentence that says why not.
    pub revision: Result<u64, String>,
    /// Pieces that could not be read. Others may take their place.
    pub damaged: Vec<Artifact>,
}

impl Scrubber {
    /// Creates a scrubber that has read nothing.
    pub fn new(now: Instant) -> Self {
        Self { sound: BTreeMap::new(), pass: VecDeque::new(), pass_begun: now, paid_until: now }
    }

    /// Checks the newest chain of a catalogue with one history, as a restore would.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn round(&mut self, archive: &Archive, mut catalogue: Catalogue) -> Result<Scrubbed, Error> {
        if !plant::DAMAGE_UNNOTICED.is_planted() {
            self.forget_some(archive.runtime.now());
        }
        catalogue.exclude_unknown_keys(archive.keys());

        let mut damaged = Vec::new();
        'chains: loop {
            let chain = match catalogue.chain_until(Until::Latest) {
                Ok(chain) => chain,
                Err(shortfall) => {
                    return Ok(Scrubbed {
                        revision: Err(cause(&catalogue, &shortfall, Until::Latest)),
                        damaged,
                    });
                }
            };
            if chain.segments.iter().any(|segment| segment.run.is_some()) {
                let reason = format!(
                    "{} segments follow the last full snapshot, which is too many to verify in this node's memory",
                    chain.segment_count()
                );
                return Ok(Scrubbed { revision: Err(reason), damaged });
            }
            let artifacts = || [&chain.full].into_iter().chain(&chain.segments);
            for artifact in artifacts() {
                match self.check(archive, artifact).await {
                    Ok(()) => {}
                    Err(error @ (Error::Damaged { .. } | Error::Unreadable { .. }))
                        if damaged.len() < DAMAGED_MAX =>
                    {
                        catalogue.exclude(|other| (other == artifact).then(|| error.to_string()));
                        damaged.push(artifact.clone());
                        continue 'chains;
                    }
                    Err(error) => return Err(error),
                }
            }

            // Otherwise the memory would grow with the age of the cluster.
            let names = artifacts().chain(&damaged).flat_map(|artifact| artifact.parts().unwrap_or_default());
            self.sound = names.filter_map(|(name, _)| self.sound.remove_entry(&name)).collect();
            return Ok(Scrubbed { revision: Ok(chain.last().end.revision), damaged });
        }
    }

    /// Forgets as many parts as the time since the last round pays for, so that they are read again.
    fn forget_some(&mut self, now: Instant) {
        if self.pass.is_empty() && now - self.pass_begun >= PASS_INTERVAL_MIN {
            self.pass = self.sound.keys().cloned().collect();
            // Unused time before the last interval is not saved up.
            self.paid_until = self.paid_until.max(now - PASS_INTERVAL_MIN);
            self.pass_begun = now;
        }
        while self.paid_until < now
            && let Some(name) = self.pass.pop_front()
        {
            if let Some(part) = self.sound.remove(&name) {
                self.paid_until += time_for(part.size.max(REQUEST_COST), AGAIN_BYTES_PER_SECOND);
            }
        }
    }

    /// Reads the parts of a piece that are not known to be intact, and checks that it has all of its revisions.
    async fn check(&mut self, archive: &Archive, artifact: &Artifact) -> Result<(), Error> {
        let mut next = artifact.begin().revision + 1;
        for (name, size) in artifact.parts().map_err(|name| Error::damaged(&name, "is missing"))? {
            if self.sound.get(&name).is_none_or(|part| part.size != size) {
                self.sound.remove(&name);
                let revisions = read(archive, artifact, &name, size).await?;
                self.sound.insert(name.clone(), SoundPart { size, revisions });
            }
            let revisions = &self.sound[&name].revisions;
            if !revisions.is_empty() {
                if revisions.start != next {
                    return Err(Error::damaged(&name, format!("does not continue revision {}", next - 1)));
                }
                next = revisions.end;
            }
        }
        if artifact.kind != Kind::Full && next - 1 != artifact.end.revision {
            return Err(Error::damaged(&artifact.path, format!("ends at revision {}", next - 1)));
        }
        Ok(())
    }
}

/// Downloads and decodes a part. Returns the revisions that begin in it.
async fn read(archive: &Archive, artifact: &Artifact, name: &str, size: u64) -> Result<Range<u64>, Error> {
    let earliest_end = archive.runtime.now() + time_for(size, BYTES_PER_SECOND_MAX);
    let mut records = archive.get(name, size, &artifact.key_id).await?.records;
    let mut revisions = 0..0;
    while !records.is_empty() {
        let record = Record::decode(&mut records).ok_or_else(|| Error::newer(name, "an unknown record"))?;
        let Record::Revision { revision, .. } = record else { continue };
        if revisions.is_empty() {
            revisions = revision..revision;
        }
        if revision != revisions.end {
            return Err(Error::damaged(name, format!("lacks revision {}", revisions.end)));
        }
        revisions.end += 1;
    }
    archive.runtime.sleep_until(earliest_end).await;
    Ok(revisions)
}

fn time_for(size: u64, bytes_per_second: u64) -> Duration {
    Duration::from_millis(size * 1_000 / bytes_per_second)
}

/// Rate at which parts are downloaded at most.
const BYTES_PER_SECOND_MAX: u64 = 16 << 20;
/// Mean rate at which parts are read again.
const AGAIN_BYTES_PER_SECOND: u64 = 32 << 10;
/// Size in bytes that a small part counts as, which bounds the number of requests.
const REQUEST_COST: u64 = 16 << 10;
/// Shortest time between two readings of the same part.
const PASS_INTERVAL_MIN: Duration = Duration::from_secs(20);
/// Number of damaged pieces at which a round gives up.
const DAMAGED_MAX: usize = 10;
