//! Memory that this process may use: the setting, or else the limit of its control group or of the machine.

use anyhow::ensure;
use kv_client::memory::available;
use kv_server::memory::{MEMORY_FULL, MEMORY_MIN};

/// Parses the memory of a node. The error continues a sentence that begins with the setting.
pub(super) fn parse(text: &str) -> anyhow::Result<u64> {
    let size = super::values::size(text)?;
    ensure!(size >= MEMORY_MIN, "must be at least {}MiB", MEMORY_MIN >> 20);
    Ok(size)
}

/// Returns an equal share of this process's memory for each of `count` nodes, if it is less than a node would
/// use.
pub(crate) fn share(count: usize) -> Option<u64> {
    let share = available()? / count.max(1) as u64;
    (share < MEMORY_FULL).then_some(share.max(MEMORY_MIN))
}

/// Warns of a limit that a node cannot stay within, because the kernel kills it without a word in its log.
pub(crate) fn warn_if_scarce() {
    if let Some(limit) = available().filter(|limit| *limit < MEMORY_MIN) {
        tracing::warn!(
            "the memory limit is {} MiB, but a node needs {} MiB: raise it, or the node may be killed under load",
            limit >> 20,
            MEMORY_MIN >> 20
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_that_is_none_or_too_small_is_refused() {
        assert_eq!(parse("512MiB").unwrap(), 512 << 20);
        assert_eq!(parse("much").unwrap_err().to_string(), "must be a size, as in 500MB or 2GiB");
        assert_eq!(parse("100MB").unwrap_err().to_string(), "must be at least 256MiB");
    }
}
