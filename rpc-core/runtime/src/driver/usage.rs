//! Processor time and memory of this process, where the system tells them (Linux).

use std::time::Duration;

use super::platform;

/// Processor time and memory of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Time that all threads spent on processors since the start, in steps of 10 ms.
    pub processor: Duration,
    /// Resident memory in bytes.
    pub memory: u64,
    /// The most resident memory since the start, in bytes.
    pub memory_peak: u64,
}

impl Usage {
    /// Returns the usage of this process. `None` where there is no `/proc`.
    pub fn of_this_process() -> Option<Self> {
        let processor = platform::cpu_time()?;
        let (memory, memory_peak) = platform::resident_and_peak_memory()?;
        Some(Self { processor, memory, memory_peak })
    }
}
