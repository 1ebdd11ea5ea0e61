//! Memory that this process may use: the limit of its control group, or that of the machine.

/// Returns the memory in bytes that the process may use, if the system reports it.
pub fn available() -> Option<u64> {
    super::platform::available_memory()
}
