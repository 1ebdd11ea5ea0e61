//! Durable record of damage that is not repaired. While it exists, a node starts only after it has verified all its data.
//!
//! It is a file with a line for the operator, because the store may be what is damaged.

use std::io;

use crate::disk::Files;
use crate::plant;

const FILE: &str = "DAMAGED";

pub(crate) fn is_set(files: &dyn Files) -> bool {
    files.size(FILE).is_ok() && !plant::DAMAGE_FORGOTTEN.is_planted()
}

pub(crate) async fn set(files: &dyn Files, what: &str) -> io::Result<()> {
    files.create(FILE)?;
    // The name alone counts, and a full disk may have no space for more.
    let _ = files.write(FILE, 0, format!("{what}\n").as_bytes());
    files.sync_directory().await
}

/// Removes the record. If a crash brings it back, the next start only takes longer.
pub(crate) fn clear(files: &dyn Files) -> io::Result<()> {
    files.remove(FILE)
}
