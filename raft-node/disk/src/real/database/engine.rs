//! Access to the ordered database. The first error of the store poisons it.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::sled_db::{SledDb, catching};
use crate::plant;
use crate::real::system::error::OpenError;
use crate::real::system::lock::Lock;
use crate::real::system::seams::{Db, Trees};

/// Open database.
pub(crate) struct Engine {
    db: Mutex<Arc<dyn Db>>,
    /// First error, here or in the journal. Every later call fails with it.
    poison: OnceLock<(io::ErrorKind, String)>,
}

impl Engine {
    pub(crate) fn new(db: Box<dyn Db>) -> Self {
        Self { db: Mutex::new(db.into()), poison: OnceLock::new() }
    }

    /// Opens or creates sled's database in the folder `sled`. The lock is held as long as it is in use.
    pub(crate) fn open(sled: &Path, lock: Lock) -> Result<Self, OpenError> {
        Ok(Self::new(Box::new(SledDb::open(sled, lock)?)))
    }

    pub(crate) fn db(&self) -> Arc<dyn Db> {
        Arc::clone(&self.db.lock())
    }

    /// Continues with a copy of the database.
    pub(super) fn replace(&self, copy: SledDb) {
        *self.db.lock() = Arc::new(copy);
    }

    /// Runs an operation that reads or writes rows. Damaged pages make sled panic, which becomes an error.
    pub(crate) fn run<T>(&self, work: impl FnOnce(&dyn Trees) -> sled::Result<T>) -> io::Result<T> {
        self.check()?;
        catching(|| work(self.db().trees())).map_err(|error| self.fail(self.db().classify(error)))
    }

    /// Makes all rows durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.run(|_| self.db().flush())?;
        if plant::NO_FDATASYNC.is_planted() || plant::NO_DATABASE_SYNC.is_planted() {
            return Ok(());
        }
        self.db().sync().map_err(|error| self.fail(error))
    }

    /// Returns the size of the database's file in bytes.
    pub(crate) fn file_size(&self) -> io::Result<u64> {
        self.db().file_size()
    }

    /// Returns an error if an earlier call failed.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.poison.get() {
            Some((kind, reason)) => Err(io::Error::new(*kind, format!("the disk failed: {reason}"))),
            None => Ok(()),
        }
    }

    /// Makes every later call fail. Returns the error for the caller.
    pub(crate) fn fail(&self, error: io::Error) -> io::Error {
        let (kind, reason) = self.poison.get_or_init(|| {
            self.db().record_failure();
            (error.kind(), error.to_string())
        });
        io::Error::new(*kind, reason.clone())
    }
}
