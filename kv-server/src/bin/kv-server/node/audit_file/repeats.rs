//! Folds repeated denials: the first one gets its line at once, and the others one line for each period.

use std::collections::BTreeMap;
use std::net::IpAddr;

use kv_server::audit::{Effect, Event};

/// Denials of the present and the last period.
#[derive(Default)]
pub(super) struct Repeats {
    known: BTreeMap<Denial, Option<Folded>>,
    /// Sum of the sizes of the known denials.
    size: usize,
}

/// Parts in which repeated denials are equal. The port is none: each new process of a client has another one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Denial {
    host: IpAddr,
    user: Option<String>,
    request: String,
    reason: String,
}

/// Denials that have no line yet.
pub(super) struct Folded {
    pub(super) last: Event,
    pub(super) count: u64,
}

impl Repeats {
    /// Counts an event if it repeats a denial. Returns false if it needs a line of its own.
    pub(super) fn fold(&mut self, event: &Event) -> bool {
        let Effect::Denied { reason } = &event.effect else { return false };
        let denial = Denial {
            host: event.address.ip(),
            user: event.user.clone(),
            request: event.request.to_string(),
            reason: reason.clone(),
        };
        if let Some(folded) = self.known.get_mut(&denial) {
            let count = folded.as_ref().map_or(0, |folded| folded.count) + 1;
            *folded = Some(Folded { last: event.clone(), count });
            return true;
        }
        if self.size + denial.size() <= KNOWN_SIZE_MAX {
            self.size += denial.size();
            self.known.insert(denial, None);
        }
        false
    }

    /// Ends a period. Returns its repeated denials, and forgets the others.
    pub(super) fn end_period(&mut self) -> Vec<Folded> {
        self.known.retain(|_, folded| folded.is_some());
        self.size = self.known.keys().map(Denial::size).sum();
        self.known.values_mut().filter_map(Option::take).collect()
    }
}

impl Denial {
    fn size(&self) -> usize {
        size_of::<Self>() + self.user.as_ref().map_or(0, String::len) + self.request.len() + self.reason.len()
    }
}

/// Maximum size in bytes of the known denials. Further ones are not folded.
const KNOWN_SIZE_MAX: usize = 256 << 10;
