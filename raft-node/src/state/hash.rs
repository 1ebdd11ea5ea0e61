//! Hash of the replicated state: SipHash-2-4 with an output of 128 bits, and its sum over rows.
//!
//! The state hash is `sum of H(row) over all rows mod 2^128`, combined with the hash of the state head. A sum
//! does not depend on the order of the rows, and an insert or remove changes it by one addition or
//! subtraction. The key is fixed: the hash detects differences between nodes caused by bugs or damage. It
//! does not protect against forged rows. (Aumasson, Bernstein: "SipHash: a fast short-input PRF", 2012;
//! 128-bit variant of the reference code.)

/// State of a hash computation.
#[derive(Clone, Debug)]
pub(crate) struct Hasher {
    v: [u64; 4],
    /// Bytes that do not fill a word yet, the first one in the lowest position.
    tail: u64,
    size: u64,
}

impl Hasher {
    /// Starts a hash of the state.
    pub(crate) fn new() -> Self {
        Self::with_key(*b"raft-node: state")
    }

    fn with_key(key: [u8; 16]) -> Self {
        let key = u128::from_le_bytes(key);
        let (k0, k1) = (key as u64, (key >> 64) as u64);
        let v = [
            k0 ^ 0x736f_6d65_7073_6575,
            k1 ^ 0x646f_7261_6e64_6f6d ^ 0xee,
            k0 ^ 0x6c79_6765_6e65_7261,
            k1 ^ 0x7465_6462_7974_6573,
        ];
        Self { v, tail: 0, size: 0 }
    }

    /// Adds bytes. The result does not depend on how they are split into calls.
    #[inline]
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        let (words, remaining) = bytes.as_chunks();
        words.iter().for_each(|word| self.push(u64::from_le_bytes(*word), 8));
        let last = remaining.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        self.push(last, remaining.len() as u64);
    }

    /// Returns the hash of all bytes written.
    pub(crate) fn finish(mut self) -> u128 {
        self.compress(self.tail | self.size << 56);
        self.v[2] ^= 0xee;
        self.rounds(4);
        let low = self.v[0] ^ self.v[1] ^ self.v[2] ^ self.v[3];
        self.v[1] ^= 0xdd;
        self.rounds(4);
        let high = self.v[0] ^ self.v[1] ^ self.v[2] ^ self.v[3];
        u128::from(low) | u128::from(high) << 64
    }

    /// Adds the lowest `size` bytes of `word`. Its others are zero.
    #[inline]
    fn push(&mut self, word: u64, size: u64) {
        let held = self.size % 8;
        self.tail |= word << (8 * held);
        self.size += size;
        if held + size >= 8 {
            self.compress(self.tail);
            // In two steps, because a shift by 64 bits is not defined.
            self.tail = word >> (56 - 8 * held) >> 8;
        }
    }

    fn compress(&mut self, word: u64) {
        self.v[3] ^= word;
        self.rounds(2);
        self.v[0] ^= word;
    }

    fn rounds(&mut self, count: usize) {
        let [mut a, mut b, mut c, mut d] = self.v;
        for _ in 0..count {
            a = a.wrapping_add(b);
            b = b.rotate_left(13) ^ a;
            a = a.rotate_left(32);
            c = c.wrapping_add(d);
            d = d.rotate_left(16) ^ c;
            a = a.wrapping_add(d);
            d = d.rotate_left(21) ^ a;
            c = c.wrapping_add(b);
            b = b.rotate_left(17) ^ c;
            c = c.rotate_left(32);
        }
        self.v = [a, b, c, d];
    }
}

/// Returns the hash of `bytes`.
pub(crate) fn hash(bytes: &[u8]) -> u128 {
    let mut hasher = Hasher::new();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::Hasher;

    fn keyed(bytes: &[u8]) -> [u8; 16] {
        let mut hasher = Hasher::with_key([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
        hasher.write(bytes);
        hasher.finish().to_le_bytes()
    }

    #[test]
    fn the_vectors_of_the_reference_code_come_out() {
        let none =
            [0xa3, 0x81, 0x7f, 0x04, 0xba, 0x25, 0xa8, 0xe6, 0x6d, 0xf6, 0x72, 0x14, 0xc7, 0x55, 2, 0x93];
        let one =
            [0xda, 0x87, 0xc1, 0xd8, 0x6b, 0x99, 0xaf, 0x44, 0x34, 0x76, 0x59, 0x11, 0x9b, 0x22, 0xfc, 0x45];
        assert_eq!(keyed(&[]), none);
        assert_eq!(keyed(&[0]), one);
    }

    #[test]
    fn how_bytes_are_cut_into_calls_does_not_matter() {
        let bytes: Vec<u8> = (0..100).collect();
        for cut in 0..bytes.len() {
            let mut hasher = Hasher::new();
            hasher.write(&bytes[..cut]);
            hasher.write(&bytes[cut..]);
            assert_eq!(hasher.finish(), super::hash(&bytes));
        }
    }
}
