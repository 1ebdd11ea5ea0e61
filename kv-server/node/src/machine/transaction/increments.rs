//! Increments. Each becomes a put of its sum, so watches, backups and standbys see nothing new.

use bytes::Bytes;
use kv_client::api::{Attach, Increments, Operation};

use super::{Halt, Path, Plan, Rejection, check_key};
use crate::machine::{keys, row_key};

impl Plan<'_> {
    pub(super) fn increment(&mut self, key: &Bytes, by: i64) -> Result<(), Halt> {
        check_key(key)?;
        let sum = self.number(key)?.checked_add(by).ok_or(Rejection::Overflow)?;
        // A retry needs the sum even if the history has lost it.
        self.path.push_signed(sum);
        self.operation(&Operation::put_with(key.clone(), sum.to_string(), Attach::Keep), 0)
    }

    /// Returns the number in a key before the transaction.
    fn number(&mut self, key: &Bytes) -> Result<i64, Halt> {
        let Some(version) = keys::current(self.rows, key)? else { return Ok(0) };
        if version.size as usize > Increments::TEXT_SIZE_MAX {
            return Err(Rejection::NotANumber.into());
        }
        let text = self.rows.version_value(&row_key(key), &version)?;
        let number = str::from_utf8(&text).ok().and_then(|text| text.parse().ok());
        Ok(number.ok_or(Rejection::NotANumber)?)
    }
}

impl Path {
    /// Adds a number in zigzag encoding, which keeps small negative ones short.
    fn push_signed(&mut self, number: i64) {
        self.push(((number << 1) ^ (number >> 63)).cast_unsigned());
    }

    /// Decodes a number in zigzag encoding.
    pub(crate) fn signed(number: u64) -> i64 {
        (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
    }
}
