//! The environment variables for credentials, proxies and certificates.

use std::collections::BTreeMap;

/// Variables by name. An empty variable counts as not set.
#[derive(Default)]
pub(crate) struct Environment(pub(crate) BTreeMap<String, String>);

impl Environment {
    pub(crate) fn of_process() -> Self {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            // A value that is not UTF-8 must fail where it is used, instead of counting as not set.
            variables.insert(name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned());
        }
        Self(variables)
    }

    /// Returns a value without the newline that a Kubernetes secret made from a file ends with.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }
}
