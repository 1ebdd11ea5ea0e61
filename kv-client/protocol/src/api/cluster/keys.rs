//! Keys of the cluster, as one node has them.

use serde::{Deserialize, Serialize};

/// Keys that a node accepts, and their use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyUse {
    /// Public names of the keys, the old one first. Empty if the node has no key.
    pub keys: Vec<String>,
    /// Number of clients and other nodes that are connected with the old one of two keys only.
    pub old_count: u64,
    /// At most [`OLD_CLIENTS_MAX`] of them. Empty for a caller with the key of a user.
    pub old_clients: Vec<OldClient>,
    /// Key files of all users. `None` unless the node has two keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_files: Option<Vec<UserFile>>,
}

/// Key file of a user, as far as one node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserFile {
    /// Public key of the user.
    pub key: String,
    /// Name of the user; `None` for a caller with the key of a user.
    pub user: Option<String>,
    /// The last connection of this user to the running node was made with the new key.
    pub has_new_key: bool,
}

/// Client that is connected with the old key only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OldClient {
    /// Address of the client, as `ip:port`.
    pub address: String,
    /// User whose key file it has; `None` if it has that of the cluster.
    pub user: Option<String>,
}

/// Maximum number of clients in [`KeyUse::old_clients`].
pub const OLD_CLIENTS_MAX: usize = 20;
