//! Flags of `init` that turn backups on.

use std::path::{Path, PathBuf};

use crate::config::backup::check_bucket;
use crate::credentials::text_file::{self, Content};
use crate::process::exit::Exit;

/// File with the credentials for S3, in the folders of the machines and of the administrator.
pub(super) const CREDENTIALS: &str = "backup.credentials";

#[derive(Clone, Debug, clap::Args)]
pub(super) struct BackupArgs {
    /// Turn backups on, to a directory that all machines share, or to s3://BUCKET/PREFIX
    #[arg(long, value_name = "TARGET", conflicts_with_all = ["add", "client", "renew"])]
    backup_to: Option<String>,
    /// File with the credentials for S3, which is copied for each machine
    #[arg(long, value_name = "FILE", requires = "backup_to")]
    backup_credentials_file: Option<PathBuf>,
}

/// Backups of a new cluster.
#[derive(Clone, Debug)]
pub(super) struct Backups {
    pub(super) target: String,
    /// Content of the file.
    pub(super) credentials: Option<String>,
}

impl BackupArgs {
    /// Checks the flags, and reads the credentials.
    pub(super) fn read(&self) -> Result<Option<Backups>, Exit> {
        let Some(target) = &self.backup_to else { return Ok(None) };
        let file = self.backup_credentials_file.as_deref();
        let refused = |problem: &str| Exit::Arguments(format!("--backup-to {problem}"));
        if target.starts_with("s3://") {
            check_bucket(target, file.map(Path::to_owned))
                .map_err(|problem| refused(&problem.to_string()))?;
        } else if !Path::new(target).is_absolute() {
            return Err(refused(
                "must be s3://BUCKET/PREFIX, or the absolute path of a directory that all machines share",
            ));
        } else if file.is_some() {
            return Err(refused("is a directory, which needs no --backup-credentials-file"));
        }
        Ok(Some(Backups { target: target.clone(), credentials: file.map(read_credentials).transpose()? }))
    }
}

fn read_credentials(file: &Path) -> Result<String, Exit> {
    let text = text_file::read(file, Content::Secret);
    text.map_err(|problem| Exit::Arguments(format!("--backup-credentials-file {problem:#}")))
}

impl Backups {
    /// Returns the lines for the settings file.
    pub(super) fn settings(&self) -> String {
        let mut text = format!("backup_to = {}\n", toml::Value::from(self.target.as_str()));
        if self.credentials.is_some() {
            text += &format!("backup_credentials_file = \"{CREDENTIALS}\"\n");
        }
        text
    }
}
