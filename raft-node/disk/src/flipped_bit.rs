//! Search for a single flipped bit by the CRC32C of its data.

/// Reversed polynomial of CRC32C.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Bit whose flip explains a wrong checksum. Larger damage looks like one with a probability of the data's size over 512 MiB, so
/// this is a guess that something else must confirm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlippedBit {
    /// Position of its byte.
    pub offset: usize,
    /// The bit within that byte.
    pub mask: u8,
}

impl FlippedBit {
    /// Searches the last `length` bytes that a checksum covers. `difference` is the XOR of the stored and the computed checksum.
    pub fn find(length: usize, difference: u32) -> Option<Self> {
        // A CRC is linear, so the effect of a flip depends only on its distance from the end.
        let mut effect = POLYNOMIAL;
        for bit in (0..8 * length).rev() {
            if effect == difference {
                return Some(Self { offset: bit / 8, mask: 1 << (bit % 8) });
            }
            effect = (effect >> 1) ^ ((effect & 1) * POLYNOMIAL);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_single_bit_is_found_and_two_are_not() {
        let whole: Vec<u8> = (0..40).collect();
        let find = |bytes: &[u8]| FlippedBit::find(40, crc32c::crc32c(&whole) ^ crc32c::crc32c(bytes));
        for bit in 0..320 {
            let flipped = FlippedBit { offset: bit / 8, mask: 1 << (bit % 8) };
            let mut bytes = whole.clone();
            bytes[flipped.offset] ^= flipped.mask;
            assert_eq!(find(&bytes), Some(flipped));
            bytes[7] ^= 1;
            assert_eq!(find(&bytes), None);
        }
    }
}
