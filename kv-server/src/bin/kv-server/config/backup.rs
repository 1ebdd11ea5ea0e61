//! Settings of the backups.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use kv_backup::{Archive, Folder, Keep, Keys, Target};
use kv_server_cluster::backup::Schedule;
use rpc_core::driver::key_file;
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeySet, SharedKey};

use super::settings::ConfigError;
use super::typed::NodeSettings;
use super::values::Location;
use crate::platform::is_on_overlay;

/// Flags that say where the backups are.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct BackupArgs {
    /// Place of the backups: a directory that all members share, or s3://BUCKET/PREFIX
    ///
    /// Set the same value on all members. See docs/guides/backups.md.
    #[arg(long, value_name = "PLACE")]
    pub(super) backup_to: Option<String>,
    /// File with the key that encrypts the backups (see keygen and init)
    ///
    /// Required with --backup-to. It must differ from the cluster's key.
    #[arg(long, value_name = "FILE")]
    pub(super) backup_key_file: Option<String>,
    /// File with the credentials for S3 [default: the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE")]
    pub(super) backup_credentials_file: Option<String>,
}

/// Settings of a node that makes backups.
#[derive(Clone, Debug)]
pub(crate) struct BackupConfig {
    pub(crate) location: BackupLocation,
    pub(crate) schedule: Schedule,
    pub(crate) keep: Keep,
}

impl BackupConfig {
    /// Returns `None` without `backup_to`. `data` is the folder of the node.
    pub(super) fn new(settings: &NodeSettings, data: &Path) -> Result<Option<Self>, ConfigError> {
        let default = Schedule::default();
        let schedule = Schedule {
            changes: settings.backup_every.get()?.unwrap_or(default.changes),
            full: settings.backup_full_every.get()?.unwrap_or(default.full),
        };
        if schedule.changes > CHANGES_INTERVAL_MAX {
            let problem = "must be 5m at most, because the changes are read from the history";
            return Err(settings.backup_every.error(problem));
        }
        let keep = settings.backup_keep.get()?.unwrap_or_default();
        if !settings.backup_to.is_set() {
            return Ok(None);
        }
        let location = BackupLocation::new(settings)?;
        // If the data is in the container too, this is a trial.
        if matches!(&location.address, Address::Folder(folder) if is_on_overlay(folder))
            && !is_on_overlay(data)
        {
            let problem = "is in the container, so the backups would vanish with it: mount a volume there";
            return Err(settings.backup_to.error(problem));
        }
        let cluster_keys = settings.key_file.checked(|file| read_keys(&file))?;
        if cluster_keys.is_some_and(|keys| keys.iter().any(|key| location.keys.has(&key.id().to_string()))) {
            let problem =
                "has the cluster's key, which every client knows: make another one with kv-server keygen";
            return Err(settings.backup_key_file.error(problem));
        }
        Ok(Some(Self { location, schedule, keep }))
    }
}

/// Place of the backups, and their keys.
#[derive(Clone, Debug)]
pub(crate) struct BackupLocation {
    address: Address,
    pub(crate) keys: Keys,
}

#[derive(Clone)]
enum Address {
    Folder(PathBuf),
    Bucket(Arc<dyn Target>),
}

impl std::fmt::Debug for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Folder(folder) => write!(f, "{}", folder.display()),
            Self::Bucket(bucket) => write!(f, "{bucket}"),
        }
    }
}

impl BackupLocation {
    pub(super) fn new(settings: &NodeSettings) -> Result<Self, ConfigError> {
        let credentials = settings.backup_credentials_file.get()?;
        // These errors do not repeat the address, because a wrong one may contain credentials.
        let refused = |problem: &str| ConfigError::new("backup_to", problem);
        let address = match settings.backup_to.required()? {
            Location::Folder(folder) => Address::Folder(folder),
            Location::Url(url) if url.starts_with("s3://") => {
                Address::Bucket(bucket(&url, credentials).map_err(|error| refused(&error.to_string()))?)
            }
            Location::Url(_) => {
                return Err(refused("must be the path of a directory, or s3://BUCKET/PREFIX?endpoint=URL"));
            }
        };
        let Some(keys) = settings.backup_key_file.checked(|file| read_keys(&file))? else {
            let problem =
                "is not set, and backups are always encrypted: name the file of their key (kv-server keygen)";
            return Err(ConfigError::new("backup_key_file", problem));
        };
        Ok(Self { address, keys: Keys::new(&keys) })
    }

    /// Returns whether the place is a folder that does not exist. A node creates it with its first backup.
    pub(super) fn is_missing_folder(&self) -> bool {
        matches!(&self.address, Address::Folder(folder) if !folder.is_dir())
    }

    /// Returns the target with its keys. It is not contacted yet.
    pub(crate) fn archive(&self, runtime: &Runtime) -> Archive {
        Archive::new(runtime.clone(), self.target(runtime), self.keys.clone())
    }

    /// Returns the target. It is not contacted yet.
    pub(crate) fn target(&self, runtime: &Runtime) -> Arc<dyn Target> {
        match &self.address {
            Address::Folder(folder) => Arc::new(Folder::new(runtime.clone(), folder.clone())),
            Address::Bucket(bucket) => Arc::clone(bucket),
        }
    }
}

/// Checks the address of a bucket and its credentials, without contacting it.
pub(crate) fn check_bucket(url: &str, credentials: Option<PathBuf>) -> anyhow::Result<()> {
    bucket(url, credentials).map(drop)
}

#[cfg(feature = "s3")]
fn bucket(url: &str, credentials: Option<PathBuf>) -> anyhow::Result<Arc<dyn Target>> {
    kv_s3::open(url, credentials.as_deref()).map_err(|error| anyhow!("cannot be used: {error}"))
}

#[cfg(not(feature = "s3"))]
fn bucket(_: &str, _: Option<PathBuf>) -> anyhow::Result<Arc<dyn Target>> {
    anyhow::bail!("needs a program that was built with the feature `s3`")
}

fn read_keys(file: &Path) -> anyhow::Result<KeySet<SharedKey>> {
    // The text of this error includes its cause already.
    key_file::read_as(file).map_err(|error| anyhow!("cannot be used: {error}"))
}

const CHANGES_INTERVAL_MAX: Duration = Duration::from_secs(300);
