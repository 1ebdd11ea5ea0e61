//! Increments. Each becomes a put of its sum, so watches, backups and standbys see nothing new.

use std::mem;

use bytes::Bytes;
use kv_client_protocol::api::{Attach, Increment, Increments, Operation};

use super::{Halt, PATH_SIZE_MAX, Path, Plan, Rejection, check_key};
use crate::levels::LEVEL_BOUNDS;
use crate::{keys, plant, row_key};

impl Plan<'_> {
    /// As [`Plan::failed_condition`], for bounds. Increments are numbered after the `condition_count` conditions.
    pub(super) fn failed_bound(
        &mut self,
        increments: &[Increment],
        condition_count: usize,
    ) -> Result<Option<(u32, Option<u64>)>, Halt> {
        let numbered = (condition_count as u32 + 1..).zip(increments);
        for (number, Increment { key, by, min, max, .. }) in numbered.filter(|(_, it)| it.has_bounds()) {
            check_key(key)?;
            let by = if plant::BOUND_BEFORE_SUM.is_planted() { 0 } else { *by };
            // With 128 bits, a sum that would overflow still fails the bound on that side.
            let sum = i128::from(self.number(key)?) + i128::from(by);
            if min.is_some_and(|min| sum < min.into()) || max.is_some_and(|max| sum > max.into()) {
                let modified = keys::current(self.rows, key)?.map(|version| version.revision);
                return Ok(Some((number, modified)));
            }
        }
        Ok(None)
    }

    /// Plans increments whose bounds hold.
    pub(super) fn increments(&mut self, increments: &[Increment]) -> Result<(), Halt> {
        if self.level < LEVEL_BOUNDS {
            return increments.iter().try_for_each(|increment| self.increment(increment));
        }

        // The size of the sums must not decide whether a transaction is accepted, so they get a path of their own. In the
        // record, they answer a retry even after the history has lost them.
        let operations = mem::take(&mut self.path);
        for increment in increments {
            self.increment(increment)?;
        }
        let sums = mem::replace(&mut self.path, operations);
        if self.path.size() + sums.size() <= PATH_SIZE_MAX {
            self.path.0.extend(sums.0);
        }

        // Most increments of a rate limit find their key, and must not leave a lease behind.
        if increments.iter().any(|increment| increment.ttl_ms.is_some()) {
            self.grants &= self.changes.values().any(|write| write.lease == self.lease);
        }
        Ok(())
    }

    fn increment(&mut self, Increment { key, by, ttl_ms, .. }: &Increment) -> Result<(), Halt> {
        check_key(key)?;
        let sum = self.number(key)?.checked_add(*by).ok_or(Rejection::Overflow)?;
        self.path.push_signed(sum);

        let needs_lease = ttl_ms.is_some() && keys::current(self.rows, key)?.is_none();
        let lease = if needs_lease { Attach::New } else { Attach::Keep };
        self.operation(&Operation::put_with(key.clone(), sum.to_string(), lease), 0)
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
    pub fn signed(number: u64) -> i64 {
        (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
    }
}
