//! Commands of the user that `lock`, `elect` and `watch` run, with all processes that they start.
//!
//! flock(1) leaves its lock to the kernel. A lease needs a process that renews it, and that process must outlast whatever
//! happens to the one that the user has started. So there are two:
//!
//! ```text
//! kv-client        the front: takes the signals, and has the exit code
//! └─ kv-keeper     holds the lock, adopts the orphans of the job, and ends the job if the lock or the front is gone
//!    └─ COMMAND
//! ```
//!
//! Each of the two kills the job if the other one dies.
//!
//! Modules, each of which uses only earlier ones:
//! - `command_line`: the words of the command
//! - `processes`: finds and signals the processes of a job
//! - `front`, `keeper`: the two processes

mod command_line;
pub(crate) mod front;
pub(crate) mod keeper;
mod processes;

pub(crate) use self::command_line::CommandLine;
