//! Resource use of processes and of the machine, as counted by the kernel.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result};
use nix::sys::stat::{major, minor};
use nix::unistd::{SysconfVar, sync, sysconf};

/// Resources that one process has used since its start.
#[derive(Clone, Copy, Debug, Default)]
struct Used {
    cpu_s: f64,
    written_bytes: f64,
}

/// Start of a measurement of resource use.
pub struct Mark {
    pids: Vec<u32>,
    nodes: Vec<Used>,
    /// Processor time of each thread of the nodes, by its id.
    threads_cpu_s: BTreeMap<u32, f64>,
    own: Used,
    machine_cpu_s: f64,
    device_bytes: Option<f64>,
}

/// Resources used since a mark.
#[derive(Clone, Debug)]
pub struct Use {
    /// Processor time of each node.
    pub nodes_cpu_s: Vec<f64>,
    /// Processor time of the one thread of all nodes that has used most.
    pub busiest_thread_cpu_s: f64,
    /// Processor time of this program.
    pub own_cpu_s: f64,
    /// Processor time of all other processes, including time that the hypervisor gave to other machines.
    /// Kernel threads are excluded, since they write for the nodes.
    pub foreign_cpu_s: f64,
    /// Number of bytes that were written to the device with the data of the nodes, by whomever. If it is no
    /// device of its own, number of bytes that the kernel counts for the nodes.
    pub written_bytes: f64,
}

impl Mark {
    /// Begins a measurement. What was written before is on the device then.
    pub fn now(pids: &[u32]) -> Result<Self> {
        sync();
        Ok(Self {
            device_bytes: pids.first().map_or(Ok(None), |pid| device_bytes(*pid))?,
            pids: pids.to_vec(),
            nodes: pids.iter().map(|pid| used(*pid)).collect::<Result<_>>()?,
            threads_cpu_s: threads_cpu_s(pids)?,
            own: used(std::process::id())?,
            machine_cpu_s: machine_cpu_s()?,
        })
    }

    pub fn until_now(&self) -> Result<Use> {
        let now = Self::now(&self.pids)?;
        let nodes = || now.nodes.iter().zip(&self.nodes);
        let nodes_cpu_s: Vec<_> = nodes().map(|(now, before)| now.cpu_s - before.cpu_s).collect();
        let written_bytes = match now.device_bytes.zip(self.device_bytes) {
            Some((now, before)) => now - before,
            None => nodes().map(|(now, before)| now.written_bytes - before.written_bytes).sum(),
        };
        let own_cpu_s = now.own.cpu_s - self.own.cpu_s;
        let contestant_cpu_s = nodes_cpu_s.iter().sum::<f64>() + own_cpu_s;
        let foreign_cpu_s = now.machine_cpu_s - self.machine_cpu_s - contestant_cpu_s;
        let since = |(thread, cpu_s): (&u32, &f64)| cpu_s - self.threads_cpu_s.get(thread).unwrap_or(&0.0);
        let busiest_thread_cpu_s = now.threads_cpu_s.iter().map(since).fold(0.0, f64::max);
        // The machine's time is sampled while that of processes is exact, so the difference can be negative.
        Ok(Use {
            nodes_cpu_s,
            busiest_thread_cpu_s,
            own_cpu_s,
            foreign_cpu_s: foreign_cpu_s.max(0.0),
            written_bytes,
        })
    }
}

/// Returns the resident memory of a process in MB (10^6 bytes).
pub fn resident_mb(pid: u32) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? * 1024.0 / 1e6)
}

/// Returns the number of bytes written to the device that has the working folder of a process, if the kernel
/// counts them.
fn device_bytes(pid: u32) -> Result<Option<f64>> {
    let device = fs::metadata(format!("/proc/{pid}/cwd"))?.dev();
    let device = [major(device), minor(device)].map(|number| number.to_string());
    let statistics = fs::read_to_string("/proc/diskstats")?;
    let mut lines = statistics.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let Some(fields) = lines.find(|fields| fields.get(..2) == Some(&[&*device[0], &*device[1]])) else {
        return Ok(None);
    };
    // Sectors of 512 bytes, whatever the device has (Documentation/admin-guide/iostats.rst).
    let sectors: f64 = fields.get(9).context("/proc/diskstats is short")?.parse()?;
    Ok(Some(sectors * 512.0))
}

fn used(pid: u32) -> Result<Used> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let io = fs::read_to_string(format!("/proc/{pid}/io"))?;
    let written = io.lines().find_map(|line| line.strip_prefix("write_bytes:")).context("no write_bytes")?;
    Ok(Used { cpu_s: cpu_s(&stat)?, written_bytes: written.trim().parse()? })
}

/// Returns the time that each thread of some processes has run (Documentation/scheduler/sched-stats.rst).
fn threads_cpu_s(pids: &[u32]) -> Result<BTreeMap<u32, f64>> {
    let mut threads = BTreeMap::new();
    for pid in pids {
        for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
            let entry = entry?;
            // The thread may have ended in the meantime.
            let Ok(statistics) = fs::read_to_string(entry.path().join("schedstat")) else { continue };
            let run_ns: f64 = statistics.split(' ').next().context("schedstat is empty")?.parse()?;
            threads.insert(entry.file_name().to_string_lossy().parse()?, run_ns / 1e9);
        }
    }
    Ok(threads)
}

/// Returns user and system time: fields 14 and 15 of `/proc/PID/stat` (proc_pid_stat(5)). The process name
/// before them may contain any character.
fn cpu_s(stat: &str) -> Result<f64> {
    let (_, fields) = stat.rsplit_once(") ").context("no name in stat")?;
    let mut fields = fields.split(' ').skip(11);
    let mut next = || -> Result<f64> { Ok(fields.next().context("stat is short")?.parse()?) };
    Ok((next()? + next()?) / ticks_per_s()?)
}

/// Returns the busy time of the machine, without kernel threads.
fn machine_cpu_s() -> Result<f64> {
    let stat = fs::read_to_string("/proc/stat")?;
    let line = stat.lines().next().context("/proc/stat is empty")?;
    let fields = line.split_whitespace().skip(1).map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    // user nice system idle iowait irq softirq steal (proc_stat(5)).
    let busy: f64 = [0, 1, 2, 5, 6, 7].iter().filter_map(|index| fields.get(*index)).sum();
    Ok(busy / ticks_per_s()? - kernel_threads_cpu_s()?)
}

/// Returns the processor time of the children of kthreadd, process 2.
fn kernel_threads_cpu_s() -> Result<f64> {
    let mut sum = 0.0;
    for entry in fs::read_dir("/proc")? {
        let path = entry?.path();
        let is_process = path.file_name().is_some_and(|name| name.as_encoded_bytes()[0].is_ascii_digit());
        if !is_process {
            continue;
        }
        // The process may have ended in the meantime.
        let Ok(stat) = fs::read_to_string(path.join("stat")) else { continue };
        let parent = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(1));
        if parent == Some("2") {
            sum += cpu_s(&stat)?;
        }
    }
    Ok(sum)
}

fn ticks_per_s() -> Result<f64> {
    Ok(sysconf(SysconfVar::CLK_TCK)?.context("no CLK_TCK")? as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_work_is_no_foreign_work() {
        let mark = Mark::now(&[std::process::id()]).unwrap();
        let mut sum = 0u64;
        let begun = std::time::Instant::now();
        while begun.elapsed().as_millis() < 300 {
            sum = sum.wrapping_mul(31).wrapping_add(1);
        }
        let used = mark.until_now().unwrap();
        assert!(sum > 0 && used.own_cpu_s > 0.05, "{used:?}");
        assert!(used.busiest_thread_cpu_s > 0.05, "{used:?}");
        assert_eq!(used.nodes_cpu_s.len(), 1);
    }

    /// The tests run in a folder on a disk, or on a file system without one.
    #[test]
    fn written_bytes_reach_the_device() {
        let mark = Mark::now(&[std::process::id()]).unwrap();
        let file = tempfile::tempfile_in(".").unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &[7; 1 << 20], 0).unwrap();
        assert!(mark.until_now().unwrap().written_bytes >= f64::from(1 << 20));
    }

    #[test]
    fn names_may_hold_anything() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 0 1 2 3 4 200 100 0 0 20 0 1 0";
        assert_eq!(cpu_s(stat).unwrap(), 300.0 / ticks_per_s().unwrap());
    }
}
