//! Check that a source continues the standby's copy, when the revisions between the two are compacted.
//!
//! A source that has lost its data, or was restored, may have its old id. The standby then has the only good copy.

use bytes::Bytes;
use kv_server_machine::record::Record;
use kv_server_machine::record::replay::version_of;
use kv_server_machine::row_key;
use raft_node::machine::{Version, VersionsRead};
use ring::digest::{SHA256, digest};

use super::work::{Stop, Work};
use crate::standby::difference::{Compared, Difference, compare};

/// Digest of a set of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordsDigest(u128);

impl RecordsDigest {
    pub(crate) fn add(&mut self, record: &Record) {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let hash = digest(&SHA256, &bytes).as_ref().first_chunk().copied().expect("SHA-256 has 32 bytes");
        self.0 = self.0.wrapping_add(u128::from_be_bytes(hash));
    }
}

/// Fails unless the source's keys at `revision` can have come from those of the copy, and one of them has. Returns the digest
/// of the differences that it has judged.
pub(super) async fn require_continuity(work: &Work<'_>, revision: u64) -> Result<RecordsDigest, Stop> {
    let mut evidence = Evidence::default();
    let mut judged = RecordsDigest::default();
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let page = work.read_page(revision, &from).await?;
        let node = &work.replicator.node;
        let compared = node.load(|rows| compare(rows, rows.span().newest, &from, &page)).await?;
        node.look(|rows, _| evidence.add(rows, &compared))?;
        for difference in compared.differences {
            judged.add(&difference.into_record().1);
        }
        next = compared.next;
    }
    if evidence.has_lost_key && !evidence.has_kept_key {
        let reason = "the source has compacted the next revision, and has none of the keys that were copied";
        return Err(Stop::Diverged(reason.to_owned()));
    }
    Ok(judged)
}

/// Fate of the copy's keys at the source.
#[derive(Default)]
struct Evidence {
    has_kept_key: bool,
    has_lost_key: bool,
}

impl Evidence {
    fn add(&mut self, rows: &dyn VersionsRead, compared: &Compared) -> Result<(), Stop> {
        let copied = rows.span().newest;
        let mut new_count = 0;
        for difference in &compared.differences {
            let (Difference::Missing(key) | Difference::Changed(key)) = difference else {
                self.has_lost_key = true;
                continue;
            };
            let own = rows.version(&row_key(&key.key), copied);
            if key.created > copied {
                new_count += 1;
                self.has_lost_key |= own.is_some();
            } else if !own.is_some_and(|own| can_become(own, version_of(key), copied)) {
                return Err(Stop::Diverged(format!(
                    "the source has another history: its key of revision {} does not follow from the copy",
                    key.modified
                )));
            }
        }
        self.has_kept_key |= compared.passed.count > new_count;
        Ok(())
    }
}

/// Returns whether puts after the revision `copied` can lead from one version of a key to the other.
fn can_become(own: Version, theirs: Version, copied: u64) -> bool {
    let put_count = theirs.number.saturating_sub(own.number);
    own.created == theirs.created && (1..=theirs.revision.saturating_sub(copied)).contains(&put_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_new_version_needs_a_revision_after_the_copy() {
        let version = |created, revision, number| Version { created, revision, number, tag: 0, size: 0 };
        let follows = |theirs| can_become(version(2, 5, 3), theirs, 10);
        assert!(follows(version(2, 11, 4)) && follows(version(2, 20, 13)));
        for theirs in [version(3, 11, 4), version(2, 10, 4), version(2, 11, 3), version(2, 20, 14)] {
            assert!(!follows(theirs), "{theirs:?}");
        }
    }
}
