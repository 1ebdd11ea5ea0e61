//! Thread of a node's backups. On its own thread, neither compression nor a slow target can delay consensus.

use kv_server::server::Server;
use rpc_core::runtime::Runtime;

use crate::config::backup::{BackupConfig, BackupPlace};
use crate::exit::Exit;

/// Starts the backups. They end with the node.
pub(crate) fn start(runtime: &Runtime, server: &Server, config: BackupConfig) -> Result<(), Exit> {
    let BackupConfig { place, schedule, keep } = config;
    let target = place.target(runtime);
    let BackupPlace { keys, .. } = place;
    let backups = server.back_up(target, keys, schedule, keep);
    let failed = |error| Exit::Fatal(format!("no thread for the backups: {error}"));
    let tokio = crate::runtime::single_thread().map_err(failed)?;
    let work = runtime.enter(backups.run());
    std::thread::Builder::new()
        .name("backups".to_owned())
        .spawn(move || tokio.block_on(work))
        .map_err(failed)?;
    Ok(())
}
