//! Finds the target of a restore or a recovery as early as possible, so that its node does not start empty after a failure.

use std::path::{Path, PathBuf};

use crate::config::{FounderArgs, FounderConfig};
use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::owner;

/// Becomes the owner of `data`, and announces the restore there. `recovered` is the source of a recovery.
pub(super) fn announce(data: &Path, recovered: Option<&Path>) -> Result<(), Exit> {
    match recovered {
        // A new folder takes the place of the old one, so it gets the same owner. Only root may be able to create it.
        Some(old) if !data.exists() => owner::act_for_with_all_rights(old)?,
        _ => owner::act_for(data)?,
    }
    data_folder::at(data).announce_restore().map_err(|error| data_folder::failed(data, error))
}

/// Loads the settings. If they are wrong but name a data folder, announces the restore there.
pub(super) fn load(args: &FounderArgs, recovered: Option<&Path>) -> Result<FounderConfig, Exit> {
    Ok(FounderConfig::load(args.clone()).inspect_err(|_| announce_failed(args, recovered))?)
}

/// Announces a restore or a recovery whose command line was refused, as when a script passes an empty variable.
pub(crate) fn after_usage_error() {
    let words: Vec<String> = std::env::args_os().skip(1).filter_map(|word| word.into_string().ok()).collect();
    let is_restore = words.first().is_some_and(|verb| verb == "restore" || verb == "recover");
    if is_restore && !words.iter().any(|word| word == "--dry-run") {
        let data = value_of("--data", &words).map(PathBuf::from);
        announce_failed(&FounderArgs::with_target(data, value_of("--config", &words)), None);
    }
}

fn announce_failed(args: &FounderArgs, recovered: Option<&Path>) {
    if let Some(data) = args.target() {
        // The command reports its first error.
        let _ = announce(&data, recovered);
    }
}

/// Returns the value of a flag. clap cannot, because it stops at the first mistake.
fn value_of(flag: &str, words: &[String]) -> Option<String> {
    let attached = words.iter().find_map(|word| word.strip_prefix(flag)?.strip_prefix('='));
    let next = words.iter().map(String::as_str).skip_while(|word| *word != flag).nth(1);
    attached.or(next).filter(|value| !value.is_empty() && !value.starts_with('-')).map(str::to_owned)
}
