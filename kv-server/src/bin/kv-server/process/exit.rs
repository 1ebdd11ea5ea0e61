//! Errors that end the process. Each has a one-sentence message, and an exit code that scripts can rely on.

use std::fmt;
use std::fs;
use std::net::SocketAddr;
use std::panic;
use std::path::{Path, PathBuf};
use std::thread;

use kv_server::server::StartError;
use raft_node::disk::real::OpenError;
use rpc_core::driver::key_file::KeyFileError;

use super::owner;
use super::signals::Signal;
use crate::config::settings::ConfigError;

/// Error that ends the process.
#[derive(Debug)]
pub(crate) enum Exit {
    /// The configuration cannot be used.
    Config(ConfigError),
    /// Arguments contradict each other, as this sentence says.
    Arguments(String),
    /// The address to listen on is not available.
    Listen { address: SocketAddr, error: std::io::Error },
    /// The HTTP port was not opened.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only the HTTP port needs it"))]
    Http(std::io::Error),
    /// Ports that `dev` needs are in use. `instead` is the command line that uses free ones.
    Taken { protocol: &'static str, ports: Vec<u16>, instead: Option<String> },
    /// The folder for the nodes cannot be created.
    Folder { folder: PathBuf, error: std::io::Error },
    /// The file cannot be read, or is damaged.
    File { file: PathBuf, error: std::io::Error },
    /// The backups cannot be read, or do not have what is asked for.
    Backups(String),
    /// The result cannot be printed.
    Output(std::io::Error),
    /// The key file was not written.
    KeyFile(KeyFileError),
    /// The data folder was not opened.
    Disk(OpenError),
    /// The node did not start.
    Start { folder: PathBuf, error: StartError },
    /// The data belongs to another cluster.
    Foreign(String),
    /// The node stopped for this reason.
    Fatal(String),
    /// The node stopped because its data is damaged.
    Damaged(String),
    /// A command that repairs nothing has found damage.
    Unrepaired { folder: PathBuf, error: StartError },
    /// A second signal arrived before the graceful stop was complete.
    Interrupted(Signal),
}

impl Exit {
    /// Returns a description of the damage, if the error is a damaged data folder.
    pub(crate) fn damage(&self) -> Option<String> {
        match self {
            Self::Disk(error @ OpenError::Damaged { .. }) => Some(error.to_string()),
            Self::Start { error: error @ StartError::Damaged(_), .. } => Some(error.to_string()),
            _ => None,
        }
    }

    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Config(_) | Self::Arguments(_) => 2,
            Self::Start { error, .. } => match error {
                StartError::Config(_) => 2,
                StartError::Foreign { .. } => 7,
                _ => 1,
            },
            Self::Http(error) if error.kind() == std::io::ErrorKind::InvalidInput => 2,
            Self::Foreign(_) => 7,
            Self::Listen { .. }
            | Self::Http(_)
            | Self::Taken { .. }
            | Self::Folder { .. }
            | Self::File { .. }
            | Self::Backups(_)
            | Self::Output(_)
            | Self::KeyFile(_)
            | Self::Disk(_)
            | Self::Fatal(_)
            | Self::Unrepaired { .. }
            | Self::Damaged(_) => 1,
            Self::Interrupted(signal) => signal.exit_code(),
        }
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(error) => error.fmt(f),
            Self::Arguments(sentence) => f.write_str(sentence),
            Self::Listen { address, error } if error.kind() == std::io::ErrorKind::AddrInUse => {
                write!(f, "UDP port {} of {} is taken by another process", address.port(), address.ip())
            }
            Self::Listen { address, error } => write!(f, "cannot listen on {address}: {error}"),
            Self::Http(error) => error.fmt(f),
            Self::Taken { protocol, ports, instead } => {
                match ports.as_slice() {
                    [port] => write!(f, "{protocol} port {port} of 127.0.0.1 is taken by another process")?,
                    ports => {
                        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
                        write!(
                            f,
                            "{protocol} ports {} of 127.0.0.1 are taken by other processes",
                            ports.join(", ")
                        )?;
                    }
                }
                instead.as_ref().map_or(Ok(()), |line| write!(f, "; to use others, type: {line}"))
            }
            Self::Folder { folder, error } | Self::Disk(OpenError::Unusable { folder, error }) => {
                write!(
                    f,
                    "data directory {}: {}{}",
                    folder.display(),
                    reason(folder, error),
                    remedy(folder, error)
                )
            }
            Self::File { file, error } => write!(f, "{}: {error}", file.display()),
            Self::Backups(reason) => f.write_str(reason),
            Self::Output(error) => write!(f, "cannot write to stdout: {error}"),
            Self::KeyFile(error) => error.fmt(f),
            Self::Disk(error @ OpenError::Damaged { .. }) => write!(f, "{error}\n{REBUILD}"),
            Self::Disk(error @ OpenError::Unfinished { .. }) => write!(
                f,
                "{error}. If its source is gone, run `kv-server set-aside DIR`. Then replace this member, or `recover` an \
                 earlier set-aside-N in that directory"
            ),
            Self::Disk(error) => error.fmt(f),
            Self::Start { folder, error: error @ StartError::Damaged(_) } => {
                write!(f, "{error} ({})\n{REBUILD}\n{SALVAGE}", folder.display())
            }
            Self::Start { folder, error: error @ StartError::Disk(cause) } => {
                write!(f, "{error} ({}){}", folder.display(), remedy(folder, cause))
            }
            Self::Start { folder, error } => write!(f, "{error} ({})", folder.display()),
            Self::Foreign(reason) => write!(f, "refused: {reason}"),
            Self::Fatal(reason) => write!(f, "stopped: {reason}"),
            Self::Damaged(reason) => write!(f, "stopped: {reason}\n{RESTART}\n{REBUILD}"),
            Self::Unrepaired { folder, error } => {
                write!(f, "{error} ({})\n{RESTART}\n{REBUILD}\n{SALVAGE}", folder.display())
            }
            Self::Interrupted(signal) => write!(f, "second {signal}: ended before the stop was complete"),
        }
    }
}

/// Returns why `folder` cannot be used. `error` may only say that a file exists, or that there is no data.
fn reason(folder: &Path, error: &std::io::Error) -> String {
    let Err(unreadable) = fs::read_dir(folder) else { return error.to_string() };
    if unreadable.kind() != std::io::ErrorKind::NotFound {
        return unreadable.to_string();
    }
    let Some(link) = folder.ancestors().find(|path| path.is_symlink() && !path.exists()) else {
        return error.to_string();
    };
    let target = fs::read_link(link).unwrap_or_default();
    format!("{} is a link to {}, which does not exist", link.display(), target.display())
}

/// Returns a further sentence if a permission is missing, because the system's error does not name the file.
fn remedy(folder: &Path, error: &std::io::Error) -> String {
    if error.kind() != std::io::ErrorKind::PermissionDenied {
        return String::new();
    }
    // Errors of the database name its subfolder, but the advice must cover all of the data.
    let data = folder.parent().filter(|_| folder.ends_with("sled")).unwrap_or(folder);
    owner::explain_denial(data).map(|advice| format!(". {advice}")).unwrap_or_default()
}

/// Sends the panics of sled to the log. They are its way to report damaged files, and the store turns them into errors.
/// Every other panic is a bug, and is printed.
pub(crate) fn hide_panics_of_sled() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let is_in_its_code = panic.location().is_some_and(|place| place.file().contains("sled-0."));
        let is_on_its_thread = thread::current().name().is_some_and(|name| name.starts_with("sled-"));
        if is_in_its_code || is_on_its_thread {
            tracing::error!(cause = panic.payload_as_str(), "the database has failed");
        } else {
            print(panic);
        }
    }));
}

/// Advice for damage that no start has met yet.
const RESTART: &str = "  The next start checks all data, and repairs what it can. The rest applies only if that start fails too.";
/// Advice for damaged values.
const SALVAGE: &str = "  If this is the last copy, `kv-server recover --salvage` saves the intact keys.";
/// Advice for a damaged data folder.
const REBUILD: &str =
    "  This node serves nothing. To copy the data from the other members, start it once more with --rebuild";

impl From<OpenError> for Exit {
    fn from(error: OpenError) -> Self {
        Self::Disk(error)
    }
}

impl From<ConfigError> for Exit {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}
