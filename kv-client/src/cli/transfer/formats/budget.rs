//! Bound on the memory of `import`, which checks a whole file before it writes the first key.
//!
//! Each reader charges an estimate before it allocates. A file that does not fit is refused with a sentence, and
//! the process is neither aborted nor killed.

use indicatif::HumanBytes;
use rustix::process::{Resource, getrlimit};

/// Memory that the input may take, and the part of it that is charged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    size: u64,
    charged: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl Budget {
    pub(super) fn new(size: u64) -> Self {
        Self { size, charged: 0 }
    }

    /// Returns three quarters of what the machine, the control group and `ulimit` allow. The rest is for the
    /// program itself, and for the requests.
    pub(crate) fn of_this_process() -> Self {
        let limits = [
            kv_client::memory::available(),
            getrlimit(Resource::As).current,
            getrlimit(Resource::Data).current,
        ];
        match limits.into_iter().flatten().min() {
            Some(limit) => Self::new(limit / 4 * 3),
            None => Self::default(),
        }
    }

    pub(crate) fn charge(&mut self, size: usize) -> Result<(), TooLarge> {
        self.charged = self.charged.saturating_add(size as u64);
        if self.charged > self.size {
            return Err(TooLarge::Input { memory: self.size });
        }
        Ok(())
    }
}

/// Refusal of an input because of its size.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TooLarge {
    /// It needs more than this many bytes of memory.
    #[error(
        "it needs more than the {} of memory that this command may use: split it, or allow more memory",
        HumanBytes(*.memory)
    )]
    Input { memory: u64 },
    /// The list or object in this line has more items than a value can hold.
    #[error("line {line}: a list or object is too large for one value")]
    Value { line: usize },
}
