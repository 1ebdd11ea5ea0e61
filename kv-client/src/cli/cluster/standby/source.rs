//! Addresses and secrets of a source, from the command line and from files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use kv_client::Endpoint;
use kv_client::api::{SourceConfig, SourceKind};
use rpc_core::driver::text_file;

use crate::cli::Exit;
use crate::cli::io::input;
use crate::cli::io::password::PasswordFile;

/// Source, and the secrets for it. The nodes connect to it, not this command.
#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// URLs of etcd, as in https://a:2379,https://b:2379; or HOST:PORT of the nodes of another cluster of this store
    #[arg(value_name = "SOURCE,...")]
    source: String,
    /// Certificate authority of etcd
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate for etcd
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// User of the source with the role root
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    #[command(flatten)]
    password: PasswordFile,
    /// Key file of the other cluster, unless it has the same key as this one
    #[arg(long, value_name = "FILE")]
    source_key_file: Option<PathBuf>,
}

impl SourceArgs {
    /// Checks the arguments, and reads the files.
    pub(super) fn read(&self) -> Result<SourceConfig, Exit> {
        let names = self.source.split(',').map(input::trim).filter(|name| !name.is_empty());
        let endpoints: Vec<String> = names.map(|name| name.trim_end_matches('/').to_owned()).collect();
        let kind = self.kind(&endpoints).map_err(|mistake| Exit::Usage.because(mistake))?;
        let read = |path: &Option<PathBuf>| path.as_deref().map(file).transpose();
        let key_file = self.source_key_file.as_deref().map(|path| input::text(path, FILE_SIZE_MAX));
        let password = self.user.as_ref().map(|_| self.password.read_once()).transpose()?;
        if password.as_ref().is_some_and(String::is_empty) {
            return Err(Exit::Usage.because("--user needs a password, from --password-file or the terminal"));
        }
        if let (SourceKind::Cluster, Some(user), Some(password)) = (kind, &self.user, &password) {
            super::login::check_size(user, password)?;
        }
        Ok(SourceConfig {
            authorities: read(&self.cacert)?,
            certificate: read(&self.cert)?,
            private_key: read(&self.key)?,
            user: self.user.clone(),
            password,
            key_file: key_file.transpose()?,
            ..SourceConfig::new(kind, endpoints)
        })
    }

    fn kind(&self, endpoints: &[String]) -> Result<SourceKind, String> {
        let url_count = endpoints.iter().filter(|endpoint| endpoint.contains("://")).count();
        if endpoints.is_empty() || (1..endpoints.len()).contains(&url_count) {
            return Err("a source is either URLs of etcd, or HOST:PORT of nodes of this store".to_owned());
        }
        if self.user.as_ref().is_some_and(|user| user.contains(':')) {
            return Err(
                "--user takes only the name; the password comes from --password-file or the terminal"
                    .to_owned(),
            );
        }
        if self.password.is_given() && self.user.is_none() {
            return Err("--password-file needs --user".to_owned());
        }
        if url_count > 0 {
            let has_key = self.source_key_file.is_some();
            return if has_key {
                Err("--source-key-file is not for etcd".to_owned())
            } else {
                Ok(SourceKind::Etcd)
            };
        }
        for endpoint in endpoints {
            endpoint.parse::<Endpoint>().map_err(|error| format!("the source is not valid: {error}"))?;
        }
        let is_for_etcd = self.cacert.is_some() || self.cert.is_some();
        if is_for_etcd || endpoints.iter().any(|endpoint| endpoint.ends_with(":2379")) {
            return Err(format!(
                "the addresses of etcd are URLs, as in http://{0} or https://{0}",
                endpoints[0]
            ));
        }
        Ok(SourceKind::Cluster)
    }
}

/// Reads a certificate or a key, which may be in DER format.
fn file(path: &Path) -> Result<Bytes, Exit> {
    let mut content = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_SIZE_MAX + 1).read_to_end(&mut content));
    match read {
        Ok(size) if size as u64 <= FILE_SIZE_MAX => Ok(text_file::decode_pem(content).into()),
        Ok(_) => {
            Err(Exit::Usage
                .because(format_args!("{} is too large for a certificate or a key", path.display())))
        }
        Err(error) => Err(Exit::Usage.because(format_args!("cannot read {}: {error}", path.display()))),
    }
}

/// Maximum size of a file in bytes. The list of all public authorities fits.
const FILE_SIZE_MAX: u64 = 512 * 1024;
