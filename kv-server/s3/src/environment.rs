//! The `AWS_*` environment variables.

use std::collections::BTreeMap;

/// Variables by name. An empty variable counts as not set.
#[derive(Default)]
pub(crate) struct Environment(pub(crate) BTreeMap<String, String>);

impl Environment {
    pub(crate) fn of_process() -> Self {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            if let (Ok(name), Ok(value)) = (name.into_string(), value.into_string())
                && name.starts_with("AWS_")
            {
                variables.insert(name, value);
            }
        }
        Self(variables)
    }

    /// Returns a value without the newline that a Kubernetes secret made from a file ends with.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }
}
