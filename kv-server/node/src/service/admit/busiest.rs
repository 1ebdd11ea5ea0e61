//! Table of the heavy hitters among any number of names, in fixed memory.
//!
//! It uses the Space-Saving algorithm in small sets, so that a request looks at only a few rows. A name without a row
//! takes the lightest one of its set, and inherits its weight but not its counts. So a count is never too high, and a
//! name with more than a quarter of its set's weight has a row.

use std::net::SocketAddr;

use kv_client_protocol::api::LoadCounts;

/// There are 2 to the power of this many sets.
const SET_BITS: u32 = 6;
const ROWS_PER_SET: usize = 4;

#[derive(Clone)]
pub(super) struct Busiest<N> {
    /// Empty until the first request.
    sets: Vec<[Option<Row<N>>; ROWS_PER_SET]>,
}

#[derive(Clone, Copy)]
pub(super) struct Row<N> {
    pub(super) name: N,
    pub(super) counts: LoadCounts,
    /// Source of the last request.
    pub(super) address: SocketAddr,
    digest: u64,
    weight: u64,
}

impl<N> Default for Busiest<N> {
    fn default() -> Self {
        Self { sets: Vec::new() }
    }
}

impl<N: Copy + Eq> Busiest<N> {
    /// Counts a request from `address`. `digest` is a hash of the name.
    pub(super) fn count(&mut self, name: &N, digest: u64, address: SocketAddr, counts: &LoadCounts) {
        if self.sets.is_empty() {
            self.sets = vec![[None; ROWS_PER_SET]; 1 << SET_BITS];
        }
        // Fibonacci hashing: the upper bits of the product depend on all bits of the digest.
        let index = digest.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SET_BITS);
        let set = &mut self.sets[index as usize];

        if let Some(row) = set.iter_mut().flatten().find(|row| row.digest == digest && row.name == *name) {
            row.counts.merge(counts);
            row.weight += counts.weight();
            row.address = address;
            return;
        }

        let weight_of = |row: &Option<Row<N>>| row.as_ref().map_or(0, |row| row.weight);
        let lightest = (0..ROWS_PER_SET).min_by_key(|row| weight_of(&set[*row])).expect("a set has rows");
        let weight = weight_of(&set[lightest]) + counts.weight();
        set[lightest] = Some(Row { name: *name, counts: *counts, address, digest, weight });
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Row<N>> {
        self.sets.iter().flatten().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_heavy_hitter_is_found_among_many_names_in_fixed_memory() {
        let one = LoadCounts { requests: 1, ..LoadCounts::default() };
        let address = SocketAddr::from(([127, 0, 0, 1], 9));
        let mut table = Busiest::default();
        for number in 1..=20_000_u64 {
            let name = if number > 10_000 && number.is_multiple_of(10) { 0 } else { number };
            table.count(&name, name, address, &one);
        }

        assert_eq!(table.rows().count(), ROWS_PER_SET << SET_BITS);
        let busiest = table.rows().max_by_key(|row| row.counts.requests).unwrap();
        assert_eq!(busiest.name, 0);
        assert!((990..=1_000).contains(&busiest.counts.requests));
    }
}
