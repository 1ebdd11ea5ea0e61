//! Number of threads that serve requests: the setting, or else what the machine gives this process.

use std::num::NonZeroUsize;
use std::thread;

use anyhow::Context;

const COUNT_MAX: usize = 1_024;
/// Memory in bytes for which a node has one thread by default. Each keeps some free memory for itself.
const MEMORY_PER_THREAD: u64 = 64 << 20;

/// Parses the number of threads. The error continues a sentence that begins with the setting.
pub(super) fn parse(text: &str) -> anyhow::Result<NonZeroUsize> {
    let count = text.trim().parse::<NonZeroUsize>().ok().filter(|count| count.get() <= COUNT_MAX);
    count.with_context(|| format!("must be a number from 1 to {COUNT_MAX}"))
}

/// Returns the number of processors that the control group and the affinity allow, or fewer for a node with little `memory`.
pub(super) fn available(memory: Option<u64>) -> NonZeroUsize {
    let processors = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    let affordable =
        memory.and_then(|memory| NonZeroUsize::new(usize::try_from(memory / MEMORY_PER_THREAD).ok()?));
    affordable.map_or(processors, |affordable| affordable.min(processors))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_a_small_positive_number() {
        assert_eq!(parse("8").unwrap().get(), 8);
        for text in ["0", "-1", "1025", "many", "2.5"] {
            assert_eq!(parse(text).unwrap_err().to_string(), "must be a number from 1 to 1024");
        }
    }
}
