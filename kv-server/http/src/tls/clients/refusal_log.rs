//! Log of refused certificates and failed handshakes. Anyone who reaches the port can cause them, so each reason
//! has a few lines in a minute. A flood with one reason hides no other one.

use std::collections::BTreeMap;

use kv_x509::Certificate;
use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Lines of each reason.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog(Mutex<BTreeMap<&'static str, Minute>>);

#[derive(Debug, Default)]
struct Minute {
    number: u64,
    lines: u32,
    /// Refusals without a line since the last one that had one.
    skipped: u64,
}

impl RefusalLog {
    /// Counts a refusal. If it gets a line, returns the number of those before it that had none.
    pub(crate) fn admit(&self, reason: &'static str, wall_ms: u64) -> Option<u64> {
        let mut reasons = self.0.lock();
        let minute = reasons.entry(reason).or_default();
        if minute.number != wall_ms / 60_000 {
            minute.number = wall_ms / 60_000;
            minute.lines = 0;
        }
        if minute.lines == LINES_MAX {
            minute.skipped += 1;
            return None;
        }
        minute.lines += 1;
        Some(std::mem::take(&mut minute.skipped))
    }
}

/// Returns the start of a refused certificate's common name. A stranger chooses it, so log it in its `Debug` form.
pub(crate) fn shown_name(chain: &[CertificateDer<'_>]) -> String {
    let name = chain.first().and_then(|der| Certificate::decode(der).ok()?.common_name());
    name.unwrap_or_default().chars().take(NAME_SHOWN_MAX).collect()
}

/// Maximum number of characters of a common name in the log.
const NAME_SHOWN_MAX: usize = 64;
/// Maximum number of lines with one reason in a minute.
const LINES_MAX: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_hides_no_other_reason() {
        let log = RefusalLog::default();
        assert_eq!((0..100).filter_map(|ms| log.admit("flood", ms)).count(), 5);
        assert_eq!(log.admit("other", 100), Some(0));
        assert_eq!(log.admit("flood", 60_000), Some(95));
    }
}
