//! Address of a node's HTTP port.

use serde::{Deserialize, Serialize};

/// Address of a node's HTTP port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpAddress {
    /// URL that clients use, such as `http://node1:2379`; `None` if the node has no HTTP port.
    pub url: Option<String>,
}
