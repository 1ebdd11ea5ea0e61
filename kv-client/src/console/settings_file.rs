//! Place of the settings file of the command `kv-client`. `kv-server dev` looks for it too, because the commands that
//! it prints must not go to the cluster of that file.

use std::env;
use std::path::{Path, PathBuf};

/// Variable that names the file.
pub const VARIABLE: &str = "KV_CLIENT_CONFIG";
/// Name that stands for no file.
pub const NONE: &str = "/dev/null";

/// Returns the file that a command without `--config` reads.
pub fn find() -> Option<PathBuf> {
    let named = env::var_os(VARIABLE).filter(|name| !name.to_string_lossy().trim().is_empty());
    match named {
        Some(name) => (name != NONE).then(|| name.into()),
        None => find_default(),
    }
}

/// Returns the user's file if there is one, or else the machine's.
pub fn find_default() -> Option<PathBuf> {
    // A relative path would make the cluster depend on the working folder.
    let folder = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let own = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")));
    let folders = own.as_deref().into_iter().chain([Path::new("/etc")]);
    // A broken link counts, so that it is reported. A folder that this user may not enter has no file for it.
    folders.map(|folder| folder.join("kv/client.toml")).find(|file| file.symlink_metadata().is_ok())
}
