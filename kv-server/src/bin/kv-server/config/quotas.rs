//! The file of `--quota-file`, which is read again at SIGHUP.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use kv_client::terminal;
use kv_server::server::{PrefixQuota, Server};
use rpc_core::runtime::Runtime;
use serde::Deserialize;
use tokio::signal::unix::{self, SignalKind};
use toml::Value;

use super::file;
use crate::credentials::text_file::{self, Content};

/// Maximum number of quotas. Each changed key is compared with all prefixes.
const QUOTAS_MAX: usize = 256;

/// File with the quotas that it had at the start.
#[derive(Clone, Debug)]
pub(crate) struct QuotaFile {
    path: PathBuf,
    pub(crate) quotas: Vec<PrefixQuota>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "limits such as { keys = 1000 }")]
struct Limits {
    keys: Option<u64>,
    bytes: Option<Value>,
}

impl QuotaFile {
    /// Reads the file. The error continues a sentence that begins with its name.
    pub(super) fn open(path: PathBuf) -> anyhow::Result<Self> {
        Ok(Self { quotas: read(&path)?, path })
    }

    /// Logs the quotas, and gives those in the file to the node after each SIGHUP. Requires a tokio runtime.
    pub(crate) fn follow(self, runtime: &Runtime, server: Server) -> io::Result<()> {
        log(&self.quotas);
        let mut hangup = unix::signal(SignalKind::hangup())?;
        let threads = runtime.clone();
        runtime.spawn("quota file signals", async move {
            while hangup.recv().await.is_some() {
                // On a thread, because a file system that hangs must not delay consensus.
                let path = self.path.clone();
                let Some(found) = threads.on_thread("quota file", move || read(&path)).await else {
                    continue;
                };
                match found {
                    Ok(quotas) => {
                        let count = quotas.len();
                        log(&quotas);
                        server.set_prefix_quotas(quotas);
                        tracing::info!(count, "quotas reloaded");
                    }
                    Err(error) => {
                        tracing::warn!("the node keeps its quotas: {} {error:#}", self.path.display())
                    }
                }
            }
        });
        Ok(())
    }
}

/// Returns a line with the prefix and the limits of a quota, as they were understood.
pub(crate) fn describe(quota: &PrefixQuota) -> String {
    let mut limits = Vec::new();
    limits.extend(quota.keys_max.map(|max| format!("{max} keys")));
    limits.extend(quota.bytes_max.map(|max| format!("{max} bytes ({})", kv_client::size::text(max))));
    format!("quota \"{}\": at most {}", terminal::line(&quota.prefix), limits.join(" and "))
}

fn log(quotas: &[PrefixQuota]) {
    for quota in quotas {
        tracing::info!("{}", describe(quota));
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<PrefixQuota>> {
    parse(&text_file::read(path, Content::Public)?)
}

fn parse(text: &str) -> anyhow::Result<Vec<PrefixQuota>> {
    let table: BTreeMap<String, Limits> =
        toml::from_str(text).map_err(|error| anyhow!(file::syntax_error(text, &error)))?;
    ensure!(table.len() <= QUOTAS_MAX, "has more than {QUOTAS_MAX} quotas");

    let mut quotas = Vec::new();
    for (prefix, Limits { keys, bytes }) in table {
        // As a pattern, it would limit nothing.
        if let Some((before, _)) = prefix.split_once('*') {
            bail!("has a star in {prefix:?}, but a prefix has no wildcards: write {before:?}");
        }
        let wrong = || format!("has a wrong size for {prefix:?}: write it as in \"500MB\" or \"2GiB\"");
        let bytes_max = match bytes {
            Some(value) => Some(size(&value).with_context(wrong)?),
            None if keys.is_none() => bail!("has neither `keys` nor `bytes` for {prefix:?}"),
            None => None,
        };
        quotas.push(PrefixQuota { prefix: prefix.into(), keys_max: keys, bytes_max });
    }
    Ok(quotas)
}

fn size(value: &Value) -> Option<u64> {
    match value {
        Value::Integer(number) => u64::try_from(*number).ok(),
        Value::String(text) => kv_client::size::parse(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_and_mistakes_are_named() {
        let quota = PrefixQuota { prefix: "a/".into(), keys_max: Some(5), bytes_max: Some(2_048) };
        assert_eq!(parse("'a/' = { keys = 5, bytes = '2KiB' }").unwrap(), [quota]);
        assert!(parse("").unwrap().is_empty());
        for (text, problem) in [
            ("a = { key = 5 }", "unknown field"),
            ("a = {}", "neither"),
            ("'a/*' = { keys = 5 }", r#"no wildcards: write "a/""#),
            ("a = { bytes = -1 }", "wrong size"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
