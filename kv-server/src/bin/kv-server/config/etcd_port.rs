//! Settings of the HTTP port that only etcd's flags have.

use std::path::PathBuf;

use kv_http::{Restrictions, Tls, UnixAddress};

#[derive(Default)]
pub(crate) struct EtcdPort {
    pub(crate) unix_addresses: Vec<UnixAddress>,
    /// Certificate of `--auto-tls`.
    pub(crate) self_signed: Option<Tls>,
    /// Other users may be able to read the key of the certificate.
    pub(crate) is_key_shared: bool,
    /// Allowed and revoked certificates of clients.
    pub(crate) restrictions: Restrictions,
    /// File that has the revoked ones.
    pub(crate) revocations: Option<PathBuf>,
}
