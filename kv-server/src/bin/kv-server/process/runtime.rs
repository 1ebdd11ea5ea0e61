//! Runtime with a single thread, for consensus or for another command.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use futures_util::future::LocalBoxFuture;
use rpc_core::driver::system;
use rpc_core::runtime::Runtime;
use tokio::runtime::{self, Builder};

use super::exit::Exit;
use super::owner;

/// Number of tasks after which one from another thread is next: the proposal of a worker, or
/// what the writer of the log has finished. By default it is 31, and a task that polls a socket counts each
/// time.
const FOREIGN_TASK_INTERVAL: u32 = 2;

/// Creates a runtime for the thread that will run it.
pub(crate) fn single_thread() -> io::Result<runtime::Runtime> {
    Builder::new_current_thread().enable_all().global_queue_interval(FOREIGN_TASK_INTERVAL).build()
}

/// Runs `work` on its own runtime, whose threads end with it.
pub(crate) fn run<T>(work: impl AsyncFnOnce(Runtime) -> Result<T, Exit>) -> Result<T, Exit> {
    let tokio = single_thread().map_err(|error| Exit::Fatal(format!("no tokio runtime: {error}")))?;
    let runtime = system::runtime(tokio.handle().clone());
    // Boxed, so that tokio's scheduler is not compiled again for each command.
    let work: LocalBoxFuture<'_, _> = Box::pin(work(runtime.clone()));
    tokio.block_on(runtime.enter(work))
}

/// Returns the command that has started this process.
pub(crate) fn this_command() -> io::Result<Command> {
    let mut words = std::env::args_os();
    let mut command = Command::new(std::env::current_exe()?);
    if let Some(name) = words.next() {
        command.arg0(name);
    }
    command.args(words);
    owner::restore_ids(&mut command);
    Ok(command)
}
