//! Disks for tests: ext4 on loop devices, mounted in a namespace that ends with this process. Needs Linux and
//! root.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

/// Returns the requirement for such disks that this machine does not meet; `None` if it meets all.
pub fn missing() -> Option<String> {
    if !cfg!(all(target_os = "linux", not(kv_portable))) {
        return Some("it needs Linux".to_owned());
    }
    if !rustix::process::geteuid().is_root() {
        return Some("it needs root".to_owned());
    }
    if File::open("/dev/loop-control").is_err() {
        return Some("/dev/loop-control cannot be opened".to_owned());
    }
    let works = |program: &str, argument: &str| {
        let mut command = Command::new(program);
        command.arg(argument).stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
    };
    let tools =
        [("mkfs.ext4", "-V"), ("mount", "--version"), ("umount", "--version"), ("unshare", "--version")];
    let tool = tools.iter().find(|(program, argument)| !works(program, argument));
    if let Some((program, _)) = tool {
        return Some(format!("there is no {program}"));
    }
    let namespace = Command::new("unshare").args(["--mount", "true"]).stderr(Stdio::null()).status();
    (!namespace.is_ok_and(|status| status.success())).then(|| "mount namespaces are not allowed".to_owned())
}

/// Returns whether this process has its own mount namespace.
pub fn are_own() -> bool {
    std::env::var_os(NAMESPACE).is_some()
}

/// Restarts this program in its own mount namespace, with the same arguments and process id. No other process
/// sees the mounts, and they end with the process, however it ends.
///
/// # Errors
/// Fails if `unshare` cannot be started.
pub fn enter_namespace() -> io::Result<Infallible> {
    let mut command = Command::new(std::env::current_exe()?);
    Err(in_namespace(command.args(std::env::args_os().skip(1))).exec())
}

/// Returns the command that runs `command` in its own mount namespace.
pub(crate) fn in_namespace(command: &Command) -> Command {
    let mut own = Command::new("unshare");
    own.args(["--mount", "--propagation", "private"]).arg(command.get_program()).args(command.get_args());
    own.env(NAMESPACE, "1");
    own
}

/// Variable that is set in a process with its own mount namespace.
const NAMESPACE: &str = "JEPSEN_TESTS_MOUNT_NAMESPACE";
