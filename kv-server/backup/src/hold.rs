//! Holds: a reader keeps retention away from the target with an empty object `holds/NONCE`.
//!
//! The reader replaces that object from time to time. The leader measures with its own clock for how long it has seen a name,
//! so the hold of a reader that was killed ends without any agreement about the time.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use rpc_core::runtime::Instant;

use crate::archive::Archive;
use crate::plant;

/// Runs `read` while retention pauses. A reader that may not write to the target goes on without a hold.
pub async fn holding<T>(archive: &Archive, read: impl Future<Output = T>) -> T {
    let Some(mut name) = place(archive).await else { return read.await };
    let result = tokio::select! {
        biased;
        result = read => result,
        never = renew(archive, &mut name) => match never {},
    };
    release(archive, &name).await;
    result
}

async fn renew(archive: &Archive, name: &mut String) -> Infallible {
    loop {
        archive.runtime.sleep(RENEW_INTERVAL).await;
        if let Some(next) = place(archive).await {
            let last = std::mem::replace(name, next);
            release(archive, &last).await;
        }
    }
}

async fn place(archive: &Archive) -> Option<String> {
    let name = format!("{FOLDER}/{:016x}", archive.runtime.random_u64());
    archive.runtime.timeout(WAIT_MAX, archive.put(&name, &[])).await.ok()?.ok()?;
    Some(name)
}

async fn release(archive: &Archive, name: &str) {
    // A hold that stays ends by itself.
    let _ = archive.runtime.timeout(WAIT_MAX, archive.delete(name)).await;
}

/// Holds that a leader has seen, each with the first time.
#[derive(Debug, Default)]
pub(crate) struct Holds(BTreeMap<String, Instant>);

impl Holds {
    /// Returns whether a reader is at work, and removes the holds of those that have gone.
    pub(crate) async fn is_held(&mut self, archive: &Archive) -> io::Result<bool> {
        let listing = archive.list(FOLDER).await?;
        let now = archive.runtime.now();
        let mut live = BTreeMap::new();
        for object in listing.objects {
            let seen = self.0.get(&object.name).copied().unwrap_or(now);
            if now - seen < LIFETIME {
                live.insert(object.name, seen);
            } else {
                archive.delete(&format!("{FOLDER}/{}", object.name)).await?;
            }
        }
        self.0 = live;
        Ok(!self.0.is_empty() && !plant::HOLD_IGNORED.is_planted())
    }
}

const FOLDER: &str = "holds";
const RENEW_INTERVAL: Duration = Duration::from_secs(120);
/// Time after which a hold that was not renewed counts as left behind.
const LIFETIME: Duration = Duration::from_secs(900);
/// Time for which a reader waits for a change of its hold.
const WAIT_MAX: Duration = Duration::from_secs(5);
