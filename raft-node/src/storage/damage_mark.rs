//! Durable record of damage that is not repaired. While it exists, a node starts only after it has verified all its data.
//!
//! It is a text file, because the store may be what is damaged. It names the cluster, because the identity may be too:
//! ```text
//! DESCRIPTION FOR THE OPERATOR
//! cluster HEX
//! damaged at other members too        only if that is so
//! ```

use std::io;

use crate::disk::Files;
use crate::plant;

const FILE: &str = "DAMAGED";
const CLUSTER: &str = "cluster ";
const WIDESPREAD: &str = "damaged at other members too";
/// Maximum number of bytes that are read.
const SIZE_MAX: u64 = 1 << 20;

/// Facts in the record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DamageMark {
    pub(crate) cluster: Option<u128>,
    /// See [`DamageReports::is_widespread`](crate::state::damage::DamageReports::is_widespread).
    pub(crate) is_widespread: bool,
}

pub(crate) fn is_set(files: &dyn Files) -> bool {
    files.size(FILE).is_ok() && !plant::DAMAGE_FORGOTTEN.is_planted()
}

pub(crate) async fn set(files: &dyn Files, what: &str, mark: DamageMark) -> io::Result<()> {
    let mut text = format!("{}\n", what.replace('\n', " "));
    if let Some(cluster) = mark.cluster {
        text += &format!("{CLUSTER}{cluster:032x}\n");
    }
    if mark.is_widespread {
        text += &format!("{WIDESPREAD}\n");
    }

    files.create(FILE)?;
    // The name alone keeps the data from being served, and a full disk may have no space for more.
    if files.write(FILE, 0, text.as_bytes()).is_ok() {
        let _ = files.sync(FILE).await;
    }
    files.sync_directory().await
}

/// Returns the facts that can be read.
pub(crate) fn read(files: &dyn Files) -> DamageMark {
    let bytes = files.size(FILE).and_then(|size| files.read(FILE, 0, size.min(SIZE_MAX) as usize));
    let bytes = bytes.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let facts = || text.lines().skip(1);
    DamageMark {
        cluster: facts().find_map(|line| u128::from_str_radix(line.strip_prefix(CLUSTER)?, 16).ok()),
        is_widespread: facts().any(|line| line == WIDESPREAD),
    }
}

/// Removes the record. If a crash brings it back, the next start only takes longer.
pub(crate) fn clear(files: &dyn Files) -> io::Result<()> {
    files.remove(FILE)
}
