//! The process itself: its threads, signals, user, log and exit code. It calls no command.

#[cfg(feature = "mimalloc")]
pub(crate) mod allocator;
/// The system's allocator has no settings.
#[cfg(not(feature = "mimalloc"))]
pub(crate) mod allocator {
    pub(crate) fn use_one_delay() {}

    pub(crate) fn configure(_memory: Option<u64>) {}
}
pub(crate) mod exit;
mod json_log;
pub(crate) mod notify;
pub(crate) mod output;
pub(crate) mod owner;
pub(crate) mod runtime;
pub(crate) mod signals;
pub(crate) mod temporary;
pub(crate) mod workers;
