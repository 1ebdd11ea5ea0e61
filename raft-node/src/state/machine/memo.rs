//! Values that a state machine derives from its plain rows, kept so that each request need not read and
//! decode these rows again. They are no part of the state.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

/// Derived values by name. The host drops them when a plain row changes, and may do so at any other time.
#[derive(Debug, Default)]
pub struct Memo(Mutex<Values>);

type Values = BTreeMap<Box<[u8]>, Arc<dyn Any + Send + Sync>>;

impl Memo {
    /// Returns the value with this name. If there is none, or no `memo`, `derive` makes it. Its result must
    /// depend on nothing but the name and the plain rows to which the memo belongs, or nodes would differ.
    ///
    /// # Errors
    /// Fails if `derive` does.
    pub fn value<T: Any + Send + Sync>(
        memo: Option<&Self>,
        name: &[u8],
        derive: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<Arc<T>> {
        let Some(memo) = memo else { return derive().map(Arc::new) };
        let known = memo.0.lock().get(name).cloned();
        if let Some(Ok(value)) = known.map(Arc::downcast) {
            return Ok(value);
        }
        let value = Arc::new(derive()?);
        let mut values = memo.0.lock();
        if values.len() >= VALUES_MAX {
            values.clear();
        }
        values.insert(name.into(), Arc::clone(&value) as _);
        Ok(value)
    }
}

/// Maximum number of values. At the limit, all of them are dropped.
const VALUES_MAX: usize = 256;
