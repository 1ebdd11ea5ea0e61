//! The key file, with which members and `kv-client` reach the peer port without a certificate.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kv_server_cluster::data_dir::names::CLUSTER_KEY;
use rpc_core::driver::text_file::is_private;

use super::given::Given;
use crate::commands::keygen;
use crate::process::exit::Exit;
use crate::process::runtime;

/// Returns the key file beside `--peer-key-file`, or else the one in the data folder.
pub(super) fn find(given: &Given, data: &Path) -> Option<PathBuf> {
    // A file that cannot be checked counts as present, so that the error about it is shown.
    let file = places(given, data).into_iter().find(|file| file.try_exists().unwrap_or(true))?;
    take_from_group(&file);
    Some(file)
}

/// Creates the key file, in the first place that can be written.
pub(super) fn create(given: &Given, data: &Path) -> Result<PathBuf, Exit> {
    runtime::run(async |runtime| {
        // The folder of the certificates is read-only if it is a secret of Kubernetes.
        if let Some(file) = beside(given).filter(|file| keygen::make(&runtime, file).is_ok()) {
            return Ok(file);
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(data);
        created.map_err(|error| Exit::Folder { folder: data.to_owned(), error })?;
        keygen::make(&runtime, &data.join(CLUSTER_KEY))?;
        Ok(data.join(CLUSTER_KEY))
    })
}

/// Returns the places of the key file, the preferred one first.
pub(super) fn places(given: &Given, data: &Path) -> Vec<PathBuf> {
    beside(given).into_iter().chain([data.join(CLUSTER_KEY)]).collect()
}

fn beside(given: &Given) -> Option<PathBuf> {
    given.text("peer-key-file").map(|file| Path::new(file).with_file_name(CLUSTER_KEY))
}

/// Makes a file private again that its group can read and write, as the kubelet leaves all files of a volume with `fsGroup`.
fn take_from_group(file: &Path) {
    let Ok(metadata) = file.metadata() else { return };
    if metadata.mode() & 0o067 == 0o060 && !is_private(metadata.mode(), metadata.uid()) {
        // If this fails, reading the file names its mode.
        let _ = fs::set_permissions(file, Permissions::from_mode(0o600));
    }
}
