//! Numbers on the disk that carry their own checksum.
//!
//! ```text
//! | prefix | number u64 | crc32c u32 of all before |     big-endian
//! ```

/// Returns the record of a number.
pub fn seal(prefix: &[u8], number: u64) -> Vec<u8> {
    let mut record = [prefix, &number.to_be_bytes()].concat();
    record.extend(crc32c::crc32c(&record).to_be_bytes());
    record
}

/// Returns the number in a record, unless it is damaged or has another prefix.
pub fn unseal(prefix: &[u8], record: &[u8]) -> Option<u64> {
    let number = u64::from_be_bytes(*record.strip_prefix(prefix)?.first_chunk()?);
    (seal(prefix, number) == record).then_some(number)
}
