//! `kv-server run --check`: finds mistakes in the settings of a node and in the files that they name. It writes
//! nothing and opens no port, so it is safe beside the running node.

use std::io;
use std::path::{self, Path};

use crate::config::{RunArgs, RunConfig, quotas};
use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::output::print;
#[cfg(feature = "http")]
use crate::process::output::tell;

/// Checks the configuration that `kv-server run` would have with these flags, and prints a summary.
pub(crate) fn check(args: RunArgs) -> Result<(), Exit> {
    let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
    let config = RunConfig::load(args, variable)?;
    // A node would start with the default filter, which is not what the operator wrote.
    if let Some(problem) = config.log.problem {
        return Err(problem.into());
    }
    check_data(&config)?;
    if let Some(file) = &config.audit_file {
        check_audit_file(file)?;
    }
    #[cfg(feature = "http")]
    if let Some(http) = config.http.clone() {
        check_certificate(http)?;
    }
    let node = &config.server.node;
    print(&format!(
        "the configuration is valid: node {} of {}, UDP at {} ({}), data in {}\n",
        node.id,
        node.members.len(),
        config.listen,
        if config.keys.is_some() { "encrypted" } else { "not encrypted" },
        config.data.display()
    ))?;
    for quota in config.quota_file.iter().flat_map(|file| &file.quotas) {
        print(&format!("{}\n", quotas::describe(quota)))?;
    }
    Ok(())
}

/// Checks that the data folder is a folder or can become one. Permissions are left out: the node may run as another user.
fn check_data(config: &RunConfig) -> Result<(), Exit> {
    let data = &config.data;
    let existing = data.ancestors().find(|path| path.symlink_metadata().is_ok());
    if existing.is_some_and(|path| !path.is_dir()) {
        return Err(Exit::Folder { folder: data.to_owned(), error: io::ErrorKind::NotADirectory.into() });
    }
    data_folder::refuse_etcd(data)?;
    // The node's user may be the only one that can look inside.
    if data.read_dir().is_ok() {
        let checked = data_folder::at(data).check(data_folder::orders(config));
        checked.map_err(|error| data_folder::start_failed(config, error))?;
    }
    Ok(())
}

fn check_audit_file(file: &Path) -> Result<(), Exit> {
    let failed = |error| Exit::File { file: file.to_owned(), error };
    if file.is_dir() {
        return Err(failed(io::Error::other("the audit file is a directory")));
    }
    let whole = path::absolute(file).map_err(failed)?;
    if whole.parent().is_some_and(|folder| folder.try_exists().is_ok_and(|exists| !exists)) {
        return Err(failed(io::Error::other("the directory of the audit file does not exist")));
    }
    Ok(())
}

/// Refuses a certificate that clients refuse now, and warns of one that ends soon.
#[cfg(feature = "http")]
fn check_certificate(mut http: crate::config::http::HttpConfig) -> Result<(), Exit> {
    use kv_client::calendar::DAY_MS;

    use crate::config::settings::ConfigError;

    const WARNING_DAYS: u64 = 30;

    let Some(tls) = &http.port_mut().tls else { return Ok(()) };
    let now_ms = crate::process::runtime::run(async |runtime| Ok(runtime.wall_ms()))?;
    if let Some(problem) = tls.untimely(now_ms) {
        return Err(ConfigError::new("http_tls_cert", &format!("names a file that {problem}")).into());
    }
    if let Some(days) = (1..=WARNING_DAYS).find(|days| tls.untimely(now_ms + days * DAY_MS).is_some()) {
        let unit = if days == 1 { "day" } else { "days" };
        tell(&format!("the certificate of `http_tls_cert` ends within {days} {unit}: renew it"));
    }
    Ok(())
}
