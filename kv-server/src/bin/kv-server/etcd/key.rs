//! The cluster's key, which takes the place of TLS between members.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use kv_client::shell;

use super::given::Given;
use super::peers::Peers;
use super::table::{self, Treatment};
use crate::config::settings::ConfigError;
use crate::exit::Exit;
use crate::{keygen, runtime};

/// Name of the key file.
const FILE: &str = "kv-cluster.key";

/// Returns the key file if the flags ask for TLS between members. It is beside `--peer-key-file`, or in the data
/// folder. A node that `is_new` and alone makes it.
pub(super) fn find(given: &Given, peers: &Peers, data: &Path, is_new: bool) -> Result<Option<PathBuf>, Exit> {
    let Some(flag) = flag_for_tls(given)? else { return Ok(None) };
    let beside = given.text("peer-key-file").map(|file| Path::new(file).with_file_name(FILE));
    let in_data = data.join(FILE);
    // A file that cannot be checked counts as present, so that the error about it is shown.
    let is_present = |file: &&PathBuf| file.try_exists().unwrap_or(true);
    if let Some(file) = beside.iter().chain([&in_data]).find(is_present) {
        return Ok(Some(file.clone()));
    }
    // The first member of a cluster that has grown still lists only itself, but a new key would cut it off.
    if !(is_new && peers.is_alone()) {
        let file = beside.unwrap_or(in_data).display().to_string();
        let problem = format!(
            "asks for encrypted traffic between members, which needs the cluster's key in {file}: copy that file \
             from another member, or make it once with `kv-server keygen --out {}` and copy it to all",
            shell::quote(&file)
        );
        return Err(given.error(flag, &problem).into());
    }
    runtime::run(async |runtime| {
        // The folder of the certificates is read-only if it is a secret of Kubernetes.
        if let Some(file) = beside.filter(|file| keygen::make(&runtime, file).is_ok()) {
            return Ok(Some(file));
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(data);
        created.map_err(|error| Exit::Folder { folder: data.to_owned(), error })?;
        keygen::make(&runtime, &in_data)?;
        Ok(Some(in_data))
    })
}

/// Returns a flag that asks for TLS between members, if there is one.
fn flag_for_tls(given: &Given) -> Result<Option<&'static str>, ConfigError> {
    for flag in table::flags().filter(|flag| flag.row.treatment == Treatment::PeerTls) {
        if given.is_active(flag)? {
            return Ok(Some(flag.name));
        }
    }
    let has_https = |name: &&str| given.text(name).is_some_and(|urls| urls.contains("https://"));
    let with_urls = ["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"];
    Ok(with_urls.into_iter().find(has_https))
}
