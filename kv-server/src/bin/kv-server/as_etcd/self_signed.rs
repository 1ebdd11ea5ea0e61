//! Certificates of `--auto-tls` and `--peer-auto-tls`. They only encrypt: nobody has a reason to trust them.

use std::io;
use std::path::Path;

use kv_http::Tls;
use kv_server_cluster::data_dir::Volume;
use kv_server_cluster::data_dir::names::{SELF_SIGNED_CERTIFICATE, SELF_SIGNED_KEY};
use kv_server_cluster::data_dir::real::Directory;

use crate::credentials::certificate::Files;
use crate::credentials::text_file::Content;

/// Creates a certificate for these hosts.
pub(super) fn create(hosts: Vec<String>) -> anyhow::Result<Tls> {
    let made = rcgen::generate_simple_self_signed(hosts)?;
    Ok(Tls { certificate: made.cert.pem().into(), key: made.signing_key.serialize_pem().into() })
}

/// Returns the certificate for clients that an earlier start has kept in the data folder. That of etcd has a curve that
/// TLS cannot use here.
pub(super) fn kept(data: &Path) -> Option<Tls> {
    files(data).read().ok()
}

/// Keeps a certificate where etcd does, unless there is one.
pub(super) fn keep(data: &Path, tls: &Tls) -> io::Result<()> {
    let folder = Directory::at(data);
    if folder.size(SELF_SIGNED_CERTIFICATE).is_some() {
        return Ok(());
    }
    folder.write(SELF_SIGNED_KEY, &String::from_utf8_lossy(&tls.key))?;
    folder.write(SELF_SIGNED_CERTIFICATE, &String::from_utf8_lossy(&tls.certificate))
}

fn files(data: &Path) -> Files {
    Files {
        certificate: data.join(SELF_SIGNED_CERTIFICATE),
        key: data.join(SELF_SIGNED_KEY),
        key_content: Content::Public,
    }
}
