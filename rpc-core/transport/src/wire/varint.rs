//! QUIC varints (rpc-core/PROTOCOL.md, section 1), and the reader for all data on the wire.

use bytes::Bytes;

use super::Malformed;

/// Maximum value of a varint.
pub const MAX: u64 = (1 << 62) - 1;

/// Appends `value`; values above [`MAX`] are written as [`MAX`].
pub fn put(buf: &mut Vec<u8>, value: u64) {
    match value {
        0..=0x3f => buf.push(value as u8),
        0x40..=0x3fff => buf.extend_from_slice(&(value as u16 | 0x4000).to_be_bytes()),
        0x4000..=0x3fff_ffff => buf.extend_from_slice(&(value as u32 | 0x8000_0000).to_be_bytes()),
        _ => buf.extend_from_slice(&(value.min(MAX) | 0xc000_0000_0000_0000).to_be_bytes()),
    }
}

/// Returns the number of bytes that [`put`] appends for `value`.
pub const fn size(value: u64) -> usize {
    match value {
        0..=0x3f => 1,
        0x40..=0x3fff => 2,
        0x4000..=0x3fff_ffff => 4,
        _ => 8,
    }
}

/// Reader for a packet. Bodies are returned as slices of the packet, not as copies.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    whole: &'a Bytes,
    at: usize,
}

impl<'a> Reader<'a> {
    pub const fn new(whole: &'a Bytes) -> Self {
        Self { whole, at: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.at == self.whole.len()
    }

    pub fn u8(&mut self) -> Result<u8, Malformed> {
        let byte = *self.whole.get(self.at).ok_or(TRUNCATED)?;
        self.at += 1;
        Ok(byte)
    }

    pub fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_be_bytes)
    }

    pub fn u128(&mut self) -> Result<u128, Malformed> {
        self.array().map(u128::from_be_bytes)
    }

    pub fn varint(&mut self) -> Result<u64, Malformed> {
        let first = *self.whole.get(self.at).ok_or(TRUNCATED)?;
        Ok(match first >> 6 {
            0 => u64::from(self.u8()?),
            1 => u64::from(self.u16()? & 0x3fff),
            2 => u64::from(self.u32()? & 0x3fff_ffff),
            _ => self.u64()? & MAX,
        })
    }

    /// Returns the next `count` bytes. The length is checked against the packet, so a false one allocates
    /// nothing.
    pub fn bytes(&mut self, count: u64) -> Result<Bytes, Malformed> {
        let count = usize::try_from(count).map_err(|_| TRUNCATED)?;
        if count > self.whole.len() - self.at {
            return Err(TRUNCATED);
        }
        let bytes = self.whole.slice(self.at..self.at + count);
        self.at += count;
        Ok(bytes)
    }

    /// Skips zero bytes.
    pub fn skip_zeros(&mut self) {
        let remaining = &self.whole[self.at..];
        // Padding is long: skip eight bytes at a time first.
        let words = remaining.as_chunks::<8>().0.iter().take_while(|word| **word == [0; 8]).count();
        let bytes = remaining[8 * words..].iter().take_while(|byte| **byte == 0).count();
        self.at += 8 * words + bytes;
    }

    /// Returns the position from the start of the packet, for [`Reader::since`].
    pub const fn position(&self) -> usize {
        self.at
    }

    /// Returns the bytes read since `position`.
    pub fn since(&self, position: usize) -> Bytes {
        self.whole.slice(position..self.at)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let array =
            self.whole.get(self.at..).and_then(|remaining| remaining.first_chunk::<N>()).ok_or(TRUNCATED)?;
        self.at += N;
        Ok(*array)
    }
}

const TRUNCATED: Malformed = Malformed("truncated");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_width_reads_back_and_has_the_size_it_claims() {
        for value in [0, 1, 63, 64, 16_383, 16_384, (1 << 30) - 1, 1 << 30, MAX] {
            let mut buf = Vec::new();
            put(&mut buf, value);
            assert_eq!(buf.len(), size(value));
            let bytes = Bytes::from(buf);
            let mut reader = Reader::new(&bytes);
            assert_eq!(reader.varint(), Ok(value));
            assert!(reader.is_empty());
            for cut in 0..bytes.len() {
                assert_eq!(Reader::new(&bytes.slice(..cut)).varint(), Err(TRUNCATED));
            }
        }
    }

    #[test]
    fn examples_of_rfc_9000_appendix_a1() {
        for (bytes, value) in [
            (&[0xc2, 0x19, 0x7c, 0x5e, 0xff, 0x14, 0xe8, 0x8c][..], 151_288_809_941_952_652),
            (&[0x9d, 0x7f, 0x3e, 0x7d], 494_878_333),
            (&[0x7b, 0xbd], 15_293),
            (&[0x25], 37),
            (&[0x40, 0x25], 37),
        ] {
            assert_eq!(Reader::new(&Bytes::copy_from_slice(bytes)).varint(), Ok(value));
        }
    }

    #[test]
    fn a_length_beyond_the_packet_is_refused() {
        let bytes = Bytes::from_static(b"abc");
        assert_eq!(Reader::new(&bytes).bytes(u64::MAX), Err(TRUNCATED));
        assert_eq!(Reader::new(&bytes).bytes(4), Err(TRUNCATED));
        assert_eq!(Reader::new(&bytes).bytes(3), Ok(bytes.clone()));
    }
}
