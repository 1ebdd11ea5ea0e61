//! Messages of gRPC that are compressed with gzip. This module has no I/O.
//!
//! The end of a gzip stream has the size of its content (RFC 1952). That size is checked and charged first, and no more
//! is decompressed.

use std::io::Read;

use flate2::bufread::GzDecoder;

/// Size in bytes of the flag and the length before a message.
const HEAD_SIZE: usize = 5;

/// Frame of gRPC whose message is compressed with gzip.
pub(crate) struct Packed<'a> {
    stream: &'a [u8],
    /// Size of the message in bytes, as the stream announces it.
    size: u32,
}

impl<'a> Packed<'a> {
    /// Returns `None` if the frame is not compressed, or with something else.
    pub(crate) fn of(frame: &'a [u8]) -> Option<Self> {
        let [1, _, _, _, _, stream @ ..] = frame else { return None };
        let size = u32::from_le_bytes(*stream.last_chunk()?);
        stream.starts_with(&[0x1f, 0x8b]).then_some(Self { stream, size })
    }

    /// Returns the size of the frame without compression in bytes.
    pub(crate) fn unpacked_size(&self) -> usize {
        HEAD_SIZE.saturating_add(self.size as usize)
    }

    /// Returns the frame without compression, or `None` if the stream is damaged.
    pub(crate) fn unpack(&self) -> Option<Vec<u8>> {
        let mut frame = vec![0; self.unpacked_size()];
        frame[1..HEAD_SIZE].copy_from_slice(&self.size.to_be_bytes());
        let mut decoder = GzDecoder::new(self.stream);
        decoder.read_exact(&mut frame[HEAD_SIZE..]).ok()?;
        // The checksum is compared when the end is read.
        let has_ended = decoder.read(&mut [0]).ok()? == 0;
        (has_ended && decoder.into_inner().is_empty()).then_some(frame)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    /// Returns the frame of a compressed message.
    pub(crate) fn pack(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(message).unwrap();
        let stream = encoder.finish().unwrap();
        [&[1][..], &(stream.len() as u32).to_be_bytes(), &stream].concat()
    }

    #[test]
    fn a_frame_is_unpacked_only_if_it_is_whole_and_as_large_as_it_says() {
        let unpack = |frame: &[u8]| Packed::of(frame).filter(|it| it.unpacked_size() < 1 << 20)?.unpack();
        assert_eq!(unpack(&pack(b"")).unwrap(), [0; 5]);
        let frame = pack(&[7; 300]);
        assert_eq!(unpack(&frame).unwrap(), [&[0, 0, 0, 1, 44][..], &[7; 300]].concat());
        for at in frame.len() - 8..frame.len() {
            let mut damaged = frame.clone();
            damaged[at] ^= 4;
            assert_eq!(unpack(&damaged), None, "byte {at}");
        }
        assert!((0..frame.len()).all(|size| unpack(&frame[..size]).is_none()));
        assert_eq!(unpack(&[&frame[..], &frame[5..]].concat()), None);
    }
}
