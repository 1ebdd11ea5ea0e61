//! Two client processes with the same memory: sessions, connections, keys, and numbers of packets and calls.
//!
//! Nothing is copied. Both processes get the same random numbers and the same datagrams, and are deterministic, so they
//! stay equal. Only the original is heard. They are then split, and each gets random numbers of its own, as from the
//! kernel of a restored machine.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use rpc_core::driver::DatagramSocket;
use rpc_core::endpoint::{Datagram, Transmit};
use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::{Abort, Backend, BootTime, BoxFuture, Instant, Runtime};

use crate::cluster::ClientMachine;

/// Original and its copy.
pub(super) struct Twins {
    pub(super) original: Twin,
    pub(super) copy: Twin,
}

/// Access of a process to the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// It uses the socket of the machine with this index.
    Socket(usize),
    /// It receives what arrives at the first socket, and is not heard.
    Mirror,
    /// It neither sends nor receives.
    Off,
}

/// Runtime and socket of one of the processes.
#[derive(Clone)]
pub(super) struct Twin {
    machine: Arc<ClientMachine>,
    state: Arc<Mutex<State>>,
}

struct State {
    route: Route,
    random: SeededRandom,
    wall_ahead_ms: u64,
    inbox: Vec<Datagram>,
    waker: Option<Waker>,
    /// All bytes that the process has sent.
    sent: Vec<u8>,
}

impl Twins {
    pub(super) fn start(machine: ClientMachine, random: &SeededRandom) -> Self {
        let machine = Arc::new(machine);
        let twins = [Route::Socket(0), Route::Mirror].map(|route| {
            let random = random.clone();
            let state =
                State { route, random, wall_ahead_ms: 0, inbox: Vec::new(), waker: None, sent: Vec::new() };
            Twin { machine: Arc::clone(&machine), state: Arc::new(Mutex::new(state)) }
        });
        for socket in 0..machine.sockets.len() {
            machine.runtime.spawn("delivery", deliver(socket, twins.clone()));
        }
        let [original, copy] = twins;
        Self { original, copy }
    }

    /// Takes the copy off the network, and gives it other random numbers. Returns false if it is no true copy: the order
    /// of their tasks can make the two differ.
    pub(super) fn split(&self, random: SeededRandom) -> bool {
        let mut copy = self.copy.state();
        copy.route = Route::Off;
        copy.random = random;
        copy.sent == self.original.state().sent
    }
}

/// Passes the datagrams of one socket to the processes that receive there.
async fn deliver(socket: usize, twins: [Twin; 2]) {
    let mut datagrams = Vec::new();
    while poll_fn(|cx| twins[0].machine.sockets[socket].poll_recv(cx, &mut datagrams)).await.is_ok() {
        for twin in &twins {
            let mut state = twin.state();
            if state.route == Route::Socket(socket) || (state.route == Route::Mirror && socket == 0) {
                state.inbox.extend_from_slice(&datagrams);
                if let Some(waker) = state.waker.take() {
                    waker.wake();
                }
            }
        }
        datagrams.clear();
    }
}

impl Twin {
    /// Starts the peer of the process.
    pub(super) fn start(&self) -> (Runtime, Peer) {
        let runtime = Runtime::new(Arc::new(self.clone()));
        let peer = Peer::builder(runtime.clone()).security(self.machine.security.clone()).start(self.clone());
        (runtime, peer.expect("a peer without services starts"))
    }

    pub(super) fn set_route(&self, route: Route) {
        self.state().route = route;
    }

    pub(super) fn advance_wall_clock(&self, ms: u64) {
        self.state().wall_ahead_ms += ms;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl DatagramSocket for Twin {
    fn local_addr(&self) -> SocketAddr {
        self.machine.sockets[0].local_addr()
    }

    fn poll_recv(&self, cx: &mut Context<'_>, datagrams: &mut Vec<Datagram>) -> Poll<io::Result<()>> {
        let mut state = self.state();
        if state.inbox.is_empty() {
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        datagrams.append(&mut state.inbox);
        Poll::Ready(Ok(()))
    }

    fn poll_send(&self, cx: &mut Context<'_>, transmit: &Transmit, contents: &[u8]) -> Poll<()> {
        let mut state = self.state();
        state.sent.extend_from_slice(contents);
        match state.route {
            Route::Socket(socket) => self.machine.sockets[socket].poll_send(cx, transmit, contents),
            Route::Mirror | Route::Off => Poll::Ready(()),
        }
    }

    fn segments_max(&self) -> usize {
        1
    }
}

impl Backend for Twin {
    fn fill_random(&self, bytes: &mut [u8]) {
        self.state().random.fill(bytes);
    }

    fn wall_ms(&self) -> u64 {
        self.machine.runtime.wall_ms() + self.state().wall_ahead_ms
    }

    fn now(&self) -> Instant {
        self.machine.runtime.now()
    }

    fn boot_time(&self) -> BootTime {
        self.machine.runtime.boot_time()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        self.machine.runtime.sleep_until(deadline)
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<()>) -> Abort {
        let task = self.machine.runtime.spawn(name, task);
        Box::new(move || task.abort())
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>) {
        self.machine.runtime.spawn_thread(name, task);
    }
}
