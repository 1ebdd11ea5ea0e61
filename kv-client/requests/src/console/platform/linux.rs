//! Implementation for Linux.

use std::fs;
use std::path::Path;

/// Folder with the settings of the whole machine, which only its administrator can write.
pub(crate) const MACHINE_SETTINGS: Option<&str> = Some("/etc");

/// Returns the lowest memory limit of the machine and of this process's control groups, in bytes.
pub(crate) fn available_memory() -> Option<u64> {
    available_in(Path::new("/"))
}

/// As [`available_memory`], for a system whose files are in `root`.
fn available_in(root: &Path) -> Option<u64> {
    let read = |path: &str| fs::read_to_string(root.join(path)).ok();
    let meminfo = read("proc/meminfo").unwrap_or_default();
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB"));
    let mut least = total.and_then(|size| size.trim().parse::<u64>().ok()).map(|size| size << 10);
    for line in read("proc/self/cgroup").unwrap_or_default().lines() {
        // Version 2 of control groups has `0::/path`, and version 1 `4:memory:/path`.
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else { continue };
        // Above `memory.high`, the kernel slows the processes of the group down. Version 1 has no such limit:
        // its soft limit is a share that the group keeps when memory is short.
        let (mount, files) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|it| it == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
            }
            _ => continue,
        };
        // The limits of all parent groups apply as well. In a container, the path may be that of the host,
        // and only the top group exists.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limits = files.iter().filter_map(|file| {
                let limit = fs::read_to_string(root.join(mount).join(group).join(file)).ok()?;
                limit.trim().parse::<u64>().ok()
            });
            least = least.into_iter().chain(limits).min();
        }
    }
    least
}

/// Returns whether this process ignores SIGHUP.
pub(crate) fn is_hangup_ignored() -> bool {
    fs::read_to_string("/proc/self/status").is_ok_and(|status| is_in_mask(&status))
}

/// Returns whether SIGHUP, signal 1, is in the mask of ignored signals.
fn is_in_mask(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_counts_of_the_machine_the_group_and_those_above_it() {
        let folder = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = folder.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let available = || available_in(folder.path());
        assert_eq!(available(), None);
        write("proc/meminfo", "MemFree:   5 kB\nMemTotal:       8000 kB\n");
        assert_eq!(available(), Some(8_000 << 10));
        write("proc/self/cgroup", "4:cpu,memory:/docker/ab\n3:cpuset:/\n0::/kv.slice/kv.service\n");
        write("sys/fs/cgroup/kv.slice/kv.service/memory.max", "max\n");
        write("sys/fs/cgroup/kv.slice/memory.max", "5000000\n");
        write("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(available(), Some(5_000_000));
        // In a container, the host's group does not exist, and the top group is that of the container.
        write("sys/fs/cgroup/memory/memory.limit_in_bytes", "4000000\n");
        assert_eq!(available(), Some(4_000_000));
        write("sys/fs/cgroup/memory/memory.soft_limit_in_bytes", "3000000\n");
        assert_eq!(available(), Some(4_000_000));
        write("sys/fs/cgroup/kv.slice/kv.service/memory.high", "max\n");
        assert_eq!(available(), Some(4_000_000));
        write("sys/fs/cgroup/kv.slice/memory.high", "2000000\n");
        assert_eq!(available(), Some(2_000_000));
    }

    #[test]
    fn only_the_mask_of_ignored_signals_counts() {
        assert!(is_in_mask("Name:\tkv\nSigIgn:\t0000000000001001\nSigCgt:\t0000000000000000\n"));
        assert!(!is_in_mask("SigBlk:\t0000000000000001\nSigIgn:\t0000000000001000\n"));
        assert!(!is_in_mask(""));
    }
}
