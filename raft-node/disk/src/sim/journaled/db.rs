//! Ordered map in sled's place. Each change of a row is one operation, and a crash keeps a prefix of them.

use std::io;
use std::iter;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use sled::IVec;

use super::medium::{Process, Step};
use crate::StoreChange;
use crate::real::system::seams::{Db, RowIter, Rows, Trees};

impl Db for Process {
    fn trees(&self) -> &dyn Trees {
        self
    }

    fn flush(&self) -> sled::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.step(Step::SyncDb)?.db.undos.take(u64::MAX);
        Ok(())
    }

    fn file_size(&self) -> io::Result<u64> {
        // The map has no file, and so no spare space in it.
        Ok(0)
    }
}

impl Trees for Process {
    fn names(&self) -> Vec<IVec> {
        self.lock().db.trees.keys().map(|name| name.as_bytes().into()).collect()
    }

    fn open(&self, name: &[u8]) -> sled::Result<Arc<dyn Rows>> {
        let name = String::from_utf8_lossy(name).into_owned();
        self.medium()?.db.trees.entry(name.clone()).or_default();
        Ok(Arc::new(SimRows { process: self.clone(), name }))
    }

    fn remove(&self, name: &[u8]) -> sled::Result<()> {
        let name = String::from_utf8_lossy(name);
        let mut medium = self.step(Step::RemoveTree)?;
        medium.db.write(&[(&name, StoreChange::RemoveRange(&[], None))]);
        medium.db.trees.remove(&*name);
        Ok(())
    }
}

#[derive(Clone)]
struct SimRows {
    process: Process,
    name: String,
}

/// End of a range.
enum End {
    First,
    Last,
}

impl SimRows {
    /// Returns the row at one end of a range. Fails if the tree was removed.
    fn find(&self, range: (Bound<&[u8]>, Bound<&[u8]>), end: End) -> sled::Result<Option<(IVec, IVec)>> {
        let medium = self.process.medium()?;
        let Some(tree) = medium.db.trees.get(&self.name) else {
            return Err(sled::Error::CollectionNotFound(self.name()));
        };
        let mut rows = tree.range::<[u8], _>(range);
        let row = match end {
            End::First => rows.next(),
            End::Last => rows.next_back(),
        };
        Ok(row.map(|(key, value)| (key[..].into(), value[..].into())))
    }
}

impl Rows for SimRows {
    fn name(&self) -> IVec {
        self.name.as_bytes().into()
    }

    fn get(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        Ok(self.find((Bound::Included(key), Bound::Included(key)), End::First)?.map(|(_, value)| value))
    }

    fn set(&self, key: &[u8], value: Option<&[u8]>) -> sled::Result<Option<IVec>> {
        let old = self.get(key)?;
        let value = value.map(Bytes::copy_from_slice);
        let change = match &value {
            Some(value) => StoreChange::Insert(key, value),
            None => StoreChange::Remove(key),
        };
        let step = if self.name.starts_with("packs.") { Step::SetPack } else { Step::SetRow };
        self.process.step(step)?.db.write(&[(&self.name, change)]);
        Ok(old)
    }

    fn range(&self, from: &[u8], to: Option<&[u8]>) -> RowIter {
        let rows = self.clone();
        let to = to.map(IVec::from);
        // As in sled, each row is searched after the key of the one before. `None` follows the last one.
        let mut next = Some(Bound::Included(IVec::from(from)));
        Box::new(iter::from_fn(move || {
            let from = next.take()?;
            let row =
                rows.find((from.as_ref().map(|key| &key[..]), Bound::Unbounded), End::First).transpose()?;
            if let Ok((key, _)) = &row {
                if to.as_ref().is_some_and(|to| key >= to) {
                    return None;
                }
                next = Some(Bound::Excluded(key.clone()));
            }
            Some(row)
        }))
    }

    fn key_up_to(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        Ok(self.find((Bound::Unbounded, Bound::Included(key)), End::Last)?.map(|(key, _)| key))
    }

    fn key_after(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        Ok(self.find((Bound::Excluded(key), Bound::Unbounded), End::First)?.map(|(key, _)| key))
    }
}
