//! Helpers of the tests in `import_commands`.

use bytes::Bytes;

use crate::support::command::Real;

/// Sets or removes a key in the table, and returns the revision of that.
pub(crate) fn set(real: &Real, key: &str, value: Option<&[u8]>, lease: Option<u64>) -> String {
    let mut state = real.table.lock();
    state.revision += 1;
    let revision = state.revision;
    state.keyspace.set(revision, key.to_owned().into(), value.map(Bytes::copy_from_slice), lease);
    revision.to_string()
}

pub(crate) fn env_file(count: usize) -> String {
    (0..count).map(|index| format!("K{index:04}={index}\n")).collect()
}
