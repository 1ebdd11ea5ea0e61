//! Certificates of `--auto-tls` and `--peer-auto-tls`. They only encrypt: nobody has a reason to trust them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kv_http::Tls;

use crate::durable;
use crate::http::certificate::Files;
use crate::text_file::Content;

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
    let Files { certificate, key, .. } = files(data);
    if certificate.exists() {
        return Ok(());
    }
    fs::create_dir_all(folder(data))?;
    durable::write(&key, &String::from_utf8_lossy(&tls.key))?;
    durable::write(&certificate, &String::from_utf8_lossy(&tls.certificate))
}

fn files(data: &Path) -> Files {
    let folder = folder(data);
    Files { certificate: folder.join("cert.pem"), key: folder.join("key.pem"), key_content: Content::Public }
}

fn folder(data: &Path) -> PathBuf {
    data.join("fixtures/client")
}
