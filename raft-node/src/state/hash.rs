//! Hash of the replicated state: SipHash-2-4 with an output of 128 bits, and its sum over rows.
//!
//! The state hash is `sum of H(row) over all rows mod 2^128`, combined with the hash of the state head. A sum
//! does not depend on the order of the rows, and an insert or remove changes it by one addition or
//! subtraction. The key is fixed: the hash detects differences between nodes caused by bugs or damage. It
//! does not protect against forged rows.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher24};

/// Returns the hash of `bytes`.
pub(crate) fn hash(bytes: &[u8]) -> u128 {
    hash_all([bytes])
}

/// Returns the hash of the bytes of all parts, one after the other.
pub(crate) fn hash_all<const COUNT: usize>(parts: [&[u8]; COUNT]) -> u128 {
    let mut hasher = SipHasher24::new_with_key(b"raft-node: state");
    parts.into_iter().for_each(|part| hasher.write(part));
    hasher.finish128().as_u128()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all versions compare their hashes.
    #[test]
    fn the_hash_is_pinned_however_its_bytes_are_cut() {
        let bytes: Vec<u8> = (0..100).collect();
        for cut in 0..bytes.len() {
            assert_eq!(hash_all([&bytes[..cut], &bytes[cut..]]), 0x354c_be28_da2d_b59d_e1aa_fb3b_5195_cc08);
        }
    }
}
