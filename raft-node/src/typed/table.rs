//! Rows with values of the user's type.

use std::cell::{Cell, OnceCell};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::{fmt, io};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding;
use crate::machine::{ApplyContext, Rollback, Rows, RowsRead};

/// Error of a table. Pass it on with `?`. The table keeps its cause, so the command or read fails in any case.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("an operation of the table has failed")]
pub struct TableError(());

/// First error in the operations of a table.
#[derive(Default)]
struct Failure(OnceCell<io::Error>);

impl Failure {
    fn note<T>(&self, result: io::Result<T>) -> Result<T, TableError> {
        result.map_err(|error| {
            let _ = self.0.set(error);
            TableError(())
        })
    }

    /// Returns `result`, unless an operation has failed. The caller may have ignored that, and gone on with wrong data.
    fn or<T>(self, result: Result<T, TableError>) -> io::Result<T> {
        self.0.into_inner().map_or_else(|| result.map_err(io::Error::other), Err)
    }
}

/// The replicated state at one revision: values in the order of their keys.
pub struct Table<'a, V> {
    rows: &'a dyn RowsRead,
    failure: Failure,
    value: PhantomData<fn() -> V>,
}

impl<'a, V: DeserializeOwned> Table<'a, V> {
    /// Lets `read` see `rows` as a table.
    pub(super) fn read<T>(
        rows: &'a dyn RowsRead,
        read: impl FnOnce(&Self) -> Result<T, TableError>,
    ) -> io::Result<T> {
        let table = Self { rows, failure: Failure::default(), value: PhantomData };
        let result = read(&table);
        table.failure.or(result)
    }

    /// Returns the value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<V>, TableError> {
        self.failure.note(self.rows.get(key.as_ref()).and_then(decode_found))
    }

    /// Returns up to `limit` keys with their values, in ascending order from the key `from` on.
    pub fn range(&self, from: impl AsRef<[u8]>, limit: usize) -> Result<Vec<(Bytes, V)>, TableError> {
        self.failure.note(self.rows.range(from.as_ref(), None, limit).and_then(decode_range))
    }
}

/// The state as one command sees and changes it. A key has at most 4,160 bytes, and an encoded value 2 MiB and 64 KiB.
/// A command that exceeds a limit is rolled back.
pub struct TableMut<'a, V> {
    rows: &'a mut dyn Rows,
    context: ApplyContext,
    failure: Failure,
    /// Set during each call of `rows`, so it stays set if that panics.
    is_in_engine: Cell<bool>,
    value: PhantomData<fn() -> V>,
}

impl<'a, V: Serialize + DeserializeOwned> TableMut<'a, V> {
    /// Lets `change` use `rows` as a table. If it panics, the error rolls the command back: otherwise each node would
    /// stop at the same command, and again after every restart.
    pub(super) fn change<T>(
        rows: &'a mut dyn Rows,
        context: ApplyContext,
        change: impl FnOnce(&mut Self) -> Result<T, TableError>,
    ) -> io::Result<T> {
        let mut table = Self {
            rows,
            context,
            failure: Failure::default(),
            is_in_engine: Cell::new(false),
            value: PhantomData,
        };
        let result = match catch_unwind(AssertUnwindSafe(|| change(&mut table))) {
            Ok(result) => result,
            // The other nodes may not share a fault of the engine.
            Err(panic) if table.is_in_engine.get() => resume_unwind(panic),
            Err(_) => table.failure.note(Err(Rollback::Invalid("the state machine panicked").into())),
        };
        table.failure.or(result)
    }

    /// As [`Table::get`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<V>, TableError> {
        let found = call_engine(&self.is_in_engine, || self.rows.get(key.as_ref()));
        self.failure.note(found.and_then(decode_found))
    }

    /// As [`Table::range`].
    pub fn range(&self, from: impl AsRef<[u8]>, limit: usize) -> Result<Vec<(Bytes, V)>, TableError> {
        let found = call_engine(&self.is_in_engine, || self.rows.range(from.as_ref(), None, limit));
        self.failure.note(found.and_then(decode_range))
    }

    /// Sets the value of a key.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: &V) -> Result<(), TableError> {
        let value =
            self.failure.note(encoding::encode_result(value, "a value cannot be encoded and read back"))?;
        self.failure.note(call_engine(&self.is_in_engine, || self.rows.put(key.as_ref(), value)))
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<(), TableError> {
        self.failure.note(call_engine(&self.is_in_engine, || self.rows.delete(key.as_ref())))
    }

    /// Returns the time of the cluster in milliseconds. It is the same on all nodes, and never goes back. It suits
    /// durations, but is no date.
    pub fn time_ms(&self) -> u64 {
        self.context.time_ms
    }
}

fn call_engine<T>(is_in_engine: &Cell<bool>, call: impl FnOnce() -> T) -> T {
    is_in_engine.set(true);
    let result = call();
    is_in_engine.set(false);
    result
}

fn decode_found<V: DeserializeOwned>(found: Option<Bytes>) -> io::Result<Option<V>> {
    found.map(|value| encoding::decode("a value", &value)).transpose()
}

fn decode_range<V: DeserializeOwned>(found: Vec<(Bytes, Bytes)>) -> io::Result<Vec<(Bytes, V)>> {
    found.into_iter().map(|(key, value)| Ok((key, encoding::decode("a value", &value)?))).collect()
}

impl<V> fmt::Debug for Table<'_, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Table")
    }
}

impl<V> fmt::Debug for TableMut<'_, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TableMut")
    }
}
