//! Limit of the keys by the real memory use of the process, in case the charges are too low.

/// Backstop of one process. All sizes are in bytes.
pub(super) struct Backstop {
    /// Resident memory above which nothing may grow.
    mark: u64,
    /// Set while the process is above the mark.
    stop: Option<Stop>,
}

/// Moment at which growth was stopped.
#[derive(Clone, Copy)]
struct Stop {
    resident: u64,
    ceiling: u64,
}

impl Backstop {
    pub(super) fn new(memory: u64) -> Self {
        Self { mark: memory / 8 * 7, stop: None }
    }

    /// Returns the memory by which the process may still grow.
    pub(super) fn room(&self, resident: u64) -> u64 {
        self.mark.saturating_sub(resident)
    }

    /// Returns the charge that keys and history may reach, given their present one.
    pub(super) fn ceiling(&mut self, resident: u64, index_size: u64) -> u64 {
        if resident < self.mark {
            self.stop = None;
            return index_size + self.room(resident);
        }

        // Scattered deletes free no whole pages, so the process does not shrink. New keys may fill those gaps, as long as it does
        // not grow either.
        self.stop.take_if(|stop| resident > stop.resident + self.mark / 64);
        let ceiling = index_size.saturating_sub(1);
        self.stop.get_or_insert(Stop { resident, ceiling }).ceiling
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_make_room_although_the_process_stays_large() {
        let mut backstop = Backstop::new(8_000);
        assert_eq!(backstop.ceiling(6_900, 3_000), 3_100);
        assert_eq!(backstop.ceiling(7_010, 3_050), 3_049);
        assert_eq!(backstop.ceiling(7_020, 2_000), 3_049, "after deletes");
        assert_eq!(backstop.ceiling(7_200, 2_500), 2_499, "the new keys did not fit into the gaps");
        assert_eq!(backstop.ceiling(5_000, 2_500), 4_500);
    }
}
