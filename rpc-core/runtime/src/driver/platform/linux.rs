//! Implementation for Linux.

use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fs, io};

use nix::sys::socket::sockopt::{Ipv6V6Only, ReceiveTimestampns};
use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn6, setsockopt};
use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Returns the clock of [`std::time::Instant`] as a number, if it can be read directly. That takes half as many instructions.
pub(crate) fn monotonic_ns() -> Option<u64> {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).ok()?;
    Some(now.tv_sec() as u64 * 1_000_000_000 + now.tv_nsec() as u64)
}

/// Returns the time of the system's boot clock, which includes suspensions.
pub(crate) fn since_boot() -> Option<Duration> {
    clock_gettime(ClockId::CLOCK_BOOTTIME).ok().map(Duration::from)
}

/// Binds a socket. A socket on `[::]` also accepts IPv4, whatever the default of the system is.
pub(crate) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    match address {
        SocketAddr::V6(address) if address.ip().is_unspecified() => {
            let bound =
                socket::socket(AddressFamily::Inet6, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
            setsockopt(&bound, Ipv6V6Only, &false)?;
            socket::bind(bound.as_raw_fd(), &SockaddrIn6::from(address))?;
            Ok(bound.into())
        }
        _ => UdpSocket::bind(address),
    }
}

/// Disables receive timestamps, which quinn-udp 0.6.3 enables and this crate does not use. quinn-udp has a
/// buffer of 96 bytes for control messages. With timestamps, the kernel returns 112 (IPv4) or 120 bytes
/// (IPv6) for datagrams received together, so the ECN mark, which comes last, would be cut off.
pub(crate) fn without_timestamps(socket: &Registered) {
    // If this fails, marks may be lost. Senders detect that and stop marking.
    let _ = setsockopt(socket.get_ref(), ReceiveTimestampns, &false);
}

/// Socket that is registered with the current tokio runtime.
#[derive(Debug)]
pub(crate) struct Registered {
    /// Registered for receiving only. Otherwise the kernel would wake the runtime after every datagram sent,
    /// because there is room for the next.
    socket: AsyncFd<UdpSocket>,
    /// The same socket, registered for sending while the kernel's buffer is full.
    full: Mutex<Option<AsyncFd<UdpSocket>>>,
}

impl Registered {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        Ok(Self { socket: register(socket, Interest::READABLE)?, full: Mutex::default() })
    }

    pub(crate) fn get_ref(&self) -> &UdpSocket {
        self.socket.get_ref()
    }

    /// Calls `recv` until it does not fail with `WouldBlock`. `recv` returns whether more datagrams may be waiting.
    pub(crate) fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        mut recv: impl FnMut() -> io::Result<bool>,
    ) -> Poll<io::Result<()>> {
        loop {
            let mut readiness = ready!(self.socket.poll_read_ready(cx))?;
            if let Ok(received) = readiness.try_io(|_| recv()) {
                // Saves the call that would only find that there are no more. Later datagrams wake the
                // runtime again.
                if let Ok(false) = received {
                    readiness.clear_ready();
                }
                return Poll::Ready(received.map(drop));
            }
        }
    }

    /// Calls `send` until it does not fail with `WouldBlock`.
    pub(crate) fn poll_send(
        &self,
        cx: &mut Context<'_>,
        send: impl Fn() -> io::Result<()>,
    ) -> Poll<io::Result<()>> {
        loop {
            match send() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => ready!(self.poll_room(cx))?,
                sent => return Poll::Ready(sent),
            }
        }
    }

    /// Waits until the kernel's buffer has room for more datagrams.
    fn poll_room(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut full = self.full.lock();
        let socket = match full.take() {
            Some(socket) => socket,
            None => register(self.socket.get_ref().try_clone()?, Interest::WRITABLE)?,
        };
        let room = socket.poll_write_ready(cx).map_ok(drop);
        if room.is_pending() {
            *full = Some(socket);
        }
        room
    }
}

/// Registers a socket with the current runtime, for one direction.
#[allow(
    deprecated,
    reason = "the replacement is unsafe code, because of types that change their descriptor; a socket does not"
)]
fn register(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, interest)
}

/// Returns the CPU time of all threads of this process.
pub(crate) fn cpu_time() -> Option<Duration> {
    parse_cpu_time(&fs::read_to_string("/proc/self/stat").ok()?)
}

/// Returns the resident memory of this process and its peak, in bytes.
pub(crate) fn resident_and_peak_memory() -> Option<(u64, u64)> {
    parse_memory(&fs::read_to_string("/proc/self/status").ok()?)
}

fn parse_cpu_time(stat: &str) -> Option<Duration> {
    // The program name is in parentheses and may contain any character; the state follows it
    // (proc_pid_stat(5)).
    let (_, fields) = stat.rsplit_once(')')?;
    let mut times = fields.split_whitespace().skip(USER_TIME).map(str::parse::<u64>);
    let (user, system) = (times.next()?.ok()?, times.next()?.ok()?);
    Some(TICK.saturating_mul(u32::try_from(user.checked_add(system)?).ok()?))
}

fn parse_memory(status: &str) -> Option<(u64, u64)> {
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        let kibibytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
        kibibytes.checked_mul(1024)
    };
    Some((bytes("VmRSS:")?, bytes("VmHWM:")?))
}

/// Place of the user time behind the program's name; the system time is next.
const USER_TIME: usize = 11;
/// Unit of both times: USER_HZ is 100 on every platform that Rust supports.
const TICK: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn a_socket_with_room_is_ready_and_keeps_no_registration_for_sending() {
        let socket = Registered::new(UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap();
        for _ in 0..3 {
            poll_fn(|cx| socket.poll_room(cx)).await.unwrap();
            assert!(socket.full.lock().is_none());
        }
    }

    #[test]
    fn times_and_memory_are_read_whatever_the_program_is_called() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 312 0 2 0 150 25 9 9 20 0 5 0 8836 1 1";
        let status = "Name:\ta) b\nVmPeak:\t  99 kB\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1_750)));
        assert_eq!(parse_memory(status), Some((1 << 20, 2 << 20)));
        assert_eq!(parse_memory("Name:\tkernel thread\n"), None);
        assert_eq!(parse_cpu_time(""), None);
    }

    #[test]
    fn this_process_uses_memory() {
        let (memory, peak) = resident_and_peak_memory().unwrap();
        assert!(memory > 0 && memory <= peak, "{memory} of {peak}");
        assert!(cpu_time().is_some());
    }
}
