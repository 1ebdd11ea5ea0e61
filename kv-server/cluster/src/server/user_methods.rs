//! The methods that a user's key reaches.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::method_class::MethodClass;

/// The store's methods for clients, and those that the program around the node has added. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct UserMethods(Arc<Mutex<BTreeSet<String>>>);

impl UserMethods {
    pub(super) fn add(&self, names: Vec<String>) {
        self.0.lock().extend(names);
    }

    pub(super) fn contains(&self, method: &str) -> bool {
        // A method of the program may begin like those of the store, and would not check the user's rights.
        (method.starts_with("kv.") && MethodClass::of(method).is_some()) || self.0.lock().contains(method)
    }
}
