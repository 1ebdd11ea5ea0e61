//! Thread of a node's backups. On its own thread, neither compression nor a slow target can delay consensus.

use std::sync::Arc;

use kv_server::server::{BackupOptions, Server};
use rpc_core::runtime::Runtime;

use crate::config::backup::{BackupConfig, BackupLocation};
use crate::process::exit::Exit;

pub(crate) fn options(runtime: &Runtime, config: BackupConfig) -> BackupOptions {
    let BackupConfig { location, schedule, keep } = config;
    let target = location.target(runtime);
    let BackupLocation { keys, .. } = location;
    BackupOptions { target, keys, schedule, keep }
}

/// Runs the backups, if the node has any. They end with it.
pub(crate) fn start(runtime: &Runtime, server: &Server) -> Result<(), Exit> {
    let Some(backups) = server.backups().map(Arc::clone) else { return Ok(()) };
    let failed = |error| Exit::Fatal(format!("no thread for the backups: {error}"));
    let tokio = crate::process::runtime::single_thread().map_err(failed)?;
    let work = runtime.enter(backups.run());
    std::thread::Builder::new()
        .name("backups".to_owned())
        .spawn(move || tokio.block_on(work))
        .map_err(failed)?;
    Ok(())
}
