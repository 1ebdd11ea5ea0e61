//! Task that drives one socket.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::vec::Drain;

use bytes::Bytes;
use rpc_core_runtime::driver::DatagramSocket;
use rpc_core_runtime::{Abort, BoxFuture, Instant, panic_message};
use rpc_core_transport::endpoint::{CallId, ConnId, Datagram, Event, Form};

use super::answered::Answered;
use super::drops::Drops;
use super::paths::Step;
use super::serving::{Arrival, Caller, Callers, serve};
use super::sockets::Sockets;
use super::state::{RETRY_AFTER, State};
use super::waiting::Ended;
use super::{HANDLERS_MAX, Inner, peers, rerouting, sessions};
use crate::rpc::dispatch::Response;
use crate::rpc::registry::Table;
use crate::rpc::{CallTag, Code, MethodId, RpcError};

/// Peer with a running driver. It releases its services when the driver ends, even if a runtime drops the
/// driver: services that hold their peer would otherwise keep it for ever.
pub(super) struct Driven(pub(super) Arc<Inner>);

impl Drop for Driven {
    fn drop(&mut self) {
        // Dropped after the lock was released, because their destructors may use the peer.
        let _methods = std::mem::take(&mut self.0.lock().methods);
    }
}

/// Drives the socket until the peer is closed or fails. Then no call waits any more, whatever the reason.
pub(super) async fn run(driven: Driven, mut sockets: Sockets) {
    let inner = &driven.0;
    let mut driving = pin!(drive(inner, &mut sockets));
    let polled = poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| driving.as_mut().poll(cx))) {
        Ok(polled) => polled.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    });
    let ended = polled.await;
    if let Err(panic) = &ended {
        inner.lock().failure = Some(format!("the task of the socket panicked: {}", panic_message(&**panic)));
    }
    end(inner);
    if let Err(panic) = ended {
        resume_unwind(panic);
    }
}

/// Ends all calls and handlers, and wakes everything that waits for the end.
fn end(inner: &Inner) {
    let mut state = inner.lock();
    let (serving, waiting) = state.end();
    let lost = state.lose_sessions();
    state.roster.end();
    drop(state);
    sessions::end(lost);
    serving.iter().for_each(|abort| abort());
    waiting.into_iter().for_each(Waker::wake);
    inner.quiet.notify_waiters();
}

/// Moves datagrams between the socket and the endpoint until the peer is closed or fails.
async fn drive(inner: &Arc<Inner>, sockets: &mut Sockets) {
    let mut datagrams = Vec::new();
    let mut buffer = Vec::new();
    let mut timer = Timer { deadline: None, sleep: None };
    let mut drops = Drops::default();
    let mut patience = Patience::new(inner.spin);
    let mut pace = Pace::default();
    let mut answered = Answered::default();
    let mut steps = Vec::new();
    loop {
        let (timeout, span) = {
            let state = inner.lock();
            let awaited = !state.waiting.is_empty();
            (state.timeout(), if sockets.can_spin() { patience.span(awaited) } else { Duration::ZERO })
        };
        match wait(inner, sockets, (&mut patience, span), (&mut timer, timeout), &mut datagrams).await {
            Ok(idled) => pace.on_wait(idled),
            Err(error) => {
                tracing::error!(local_addr = %inner.local_addr, %error, "socket failed");
                let mut state = inner.lock();
                (state.closing, state.failure) = (true, Some(format!("the socket failed: {error}")));
            }
        }
        let mut arrived = datagrams.drain(..);
        loop {
            let was_noticed = round(inner, &mut arrived, pace.events, &mut answered, &mut steps);
            for step in steps.drain(..) {
                rerouting::perform(inner, sockets, step);
            }
            tell_drops(inner, &mut drops);
            loop {
                answered.wake_group(pace.events);
                if was_noticed || inner.doorbell.is_rung() {
                    // Callers and handlers that were woken run first, so that everything is sent together.
                    yield_once().await;
                }
                inner.doorbell.answer();
                flush(inner, sockets, &mut buffer).await;
                if answered.is_empty() {
                    break;
                }
            }
            if arrived.len() == 0 {
                break;
            }
        }
        drop(arrived);
        assert!(!inner.state.is_poisoned(), "a task panicked while it used the connections");
        let state = inner.lock();
        if state.closing {
            return;
        }
        if state.draining && state.is_quiet() {
            drop(state);
            // Wakes every waiter: a single notification could reach a task in `closed`, and the drain would
            // never complete.
            inner.quiet.notify_waiters();
        }
    }
}

/// Waits for datagrams, for the endpoint's next timeout, or for something to send. Returns true if there was
/// nothing to do at first.
async fn wait(
    inner: &Inner,
    socket: &dyn DatagramSocket,
    (patience, span): (&mut Patience, Duration),
    (timer, timeout): (&mut Timer, Option<Instant>),
    datagrams: &mut Vec<Datagram>,
) -> std::io::Result<bool> {
    let mut idled = false;
    if !span.is_zero() {
        let end = inner.runtime.now() + span;
        let spun = spin(inner, socket, end, timeout, datagrams).await?;
        // Other tasks may have run for longer than that in between.
        patience.on_spun(spun != Spun::InVain && inner.runtime.now() <= end);
        idled = spun != Spun::AtOnce;
        if spun != Spun::InVain {
            return Ok(idled);
        }
    }
    let waited = poll_fn(|cx| {
        if let Poll::Ready(received) = socket.poll_recv(cx, datagrams) {
            return Poll::Ready(received);
        }
        if inner.doorbell.poll_rung(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        // The timer is only needed for sleeping, and an answer may have made the last one obsolete.
        timer.set(inner, timeout);
        let polled = timer.poll(cx).map(Ok);
        idled |= polled.is_pending();
        polled
    });
    waited.await.map(|()| idled)
}

/// When a spin found something to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spun {
    AtOnce,
    Later,
    InVain,
}

/// Polls the socket until `end`, because going to sleep and being woken takes longer than most answers.
/// Other tasks and processes run between the polls.
async fn spin(
    inner: &Inner,
    socket: &dyn DatagramSocket,
    end: Instant,
    timeout: Option<Instant>,
    datagrams: &mut Vec<Datagram>,
) -> std::io::Result<Spun> {
    let mut found = Spun::AtOnce;
    loop {
        if socket.try_recv(datagrams)?.is_some() || inner.doorbell.is_rung() {
            return Ok(found);
        }
        found = Spun::Later;
        let now = inner.runtime.now();
        if now >= end || timeout.is_some_and(|timeout| timeout <= now) {
            return Ok(Spun::InVain);
        }
        yield_once().await;
        // Latency mode accepts the cost; otherwise other threads run first.
        if inner.spin.is_zero() {
            std::thread::yield_now();
        }
    }
}

/// Decides how long the socket is polled before the driver sleeps. In latency mode, that is the configured
/// time. Otherwise it is about the time that sleeping and being woken takes, and only while an answer is
/// awaited and recent answers arrived within that time. A caller of a near peer gets its answer sooner for no
/// more processor time, and for a far peer the driver hardly ever polls in vain.
#[derive(Debug)]
struct Patience {
    latency_mode: Duration,
    /// Consecutive answers that took longer.
    failures: u32,
    /// Number of waits without polling until it is tried again.
    waits_to_skip: u32,
}

impl Patience {
    const fn new(latency_mode: Duration) -> Self {
        Self { latency_mode, failures: 0, waits_to_skip: 0 }
    }

    fn span(&mut self, answer_awaited: bool) -> Duration {
        if !self.latency_mode.is_zero() {
            return self.latency_mode;
        }
        if !answer_awaited {
            return Duration::ZERO;
        }
        if self.waits_to_skip > 0 {
            self.waits_to_skip -= 1;
            return Duration::ZERO;
        }
        SPIN_SPAN
    }

    fn on_spun(&mut self, found: bool) {
        self.failures = if found { 0 } else { (self.failures + 1).min(SKIP_DOUBLINGS) };
        self.waits_to_skip = if found { 0 } else { 1 << self.failures };
    }
}

/// Time that sleeping and being woken takes on both sides of a call, measured.
const SPIN_SPAN: Duration = Duration::from_micros(50);
/// Maximum of `failures`: the driver polls in one wait of two, then of four, and finally of 1,024.
const SKIP_DOUBLINGS: u32 = 10;

/// Timer for the next timeout.
struct Timer {
    deadline: Option<Instant>,
    sleep: Option<BoxFuture<()>>,
}

impl Timer {
    fn set(&mut self, inner: &Inner, deadline: Option<Instant>) {
        if self.deadline != deadline {
            self.deadline = deadline;
            self.sleep = deadline.map(|deadline| inner.runtime.sleep_until(deadline));
        }
    }

    /// Returns `Ready` once for each deadline.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(sleep) = &mut self.sleep else { return Poll::Pending };
        sleep.as_mut().poll(cx).map(|()| *self = Self { deadline: None, sleep: None })
    }
}

/// Runs one round of the endpoint: handles datagrams until there are `events_max` events, the timers after the
/// last datagram, and then the events. Returns true if a caller or a handler is affected.
fn round(
    inner: &Arc<Inner>,
    arrived: &mut Drain<'_, Datagram>,
    events_max: usize,
    answered: &mut Answered,
    steps: &mut Vec<Step>,
) -> bool {
    let now = inner.runtime.now();
    let methods;
    let mut round;
    let lost = {
        let mut state = inner.lock();
        methods = Arc::clone(&state.methods);
        round = Round::new(inner, &methods, now);
        while state.endpoint.events_len() < events_max
            && let Some(datagram) = arrived.next()
        {
            state.endpoint.handle_datagram(now, datagram);
        }
        // Datagrams that have arrived are handled before timeouts.
        if arrived.len() == 0 && state.endpoint.poll_timeout().is_some_and(|deadline| deadline <= now) {
            state.endpoint.handle_timeout(now);
        }
        state.watch_paths(now, steps);
        round.expected = state.endpoint.events_len();
        while let Some(event) = state.endpoint.poll_event() {
            if let Event::Connected { conn, inbound: true, .. } = event
                && inner.on_connect.is_some()
            {
                drop(state);
                peers::judge(inner, conn);
                state = inner.lock();
            }
            round.handle(&mut state, event);
        }
        if state.waiting.deadline().is_some_and(|deadline| deadline <= now) {
            round.end_expired(&mut state);
        }
        std::mem::take(&mut state.lost_sessions)
    };
    let was_noticed =
        !(round.woken.is_empty() && round.arrivals.is_empty() && round.dropped.is_empty() && lost.is_empty());
    answered.add(round.woken);
    sessions::end(lost);
    // Not under the lock: the destructors of an aborted handler may use this peer.
    for abort in round.dropped {
        abort();
    }
    serve(inner, round.arrivals);
    was_noticed
}

/// Number of requests and answers after which a round sends its packets before it reads on. With everything in
/// one round, the two sides would work alternately, each waiting for the other's whole batch; with smaller
/// rounds they work at the same time, but send smaller datagrams. So rounds grow while there is always more to
/// read, and shrink when this side had to wait.
#[derive(Debug)]
struct Pace {
    events: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self { events: PACE_MIN }
    }
}

impl Pace {
    fn on_wait(&mut self, idled: bool) {
        self.events = if idled { self.events / 2 } else { self.events + 1 }.clamp(PACE_MIN, PACE_MAX);
    }
}

/// Measured from 8 to 64: best with 64 calls in flight.
const PACE_MIN: usize = 16;
/// Measured from 8 to 128 with 256 calls in flight: no further gain from 64 on.
const PACE_MAX: usize = 128;

/// Work that follows from the events of one round and is done without the lock.
struct Round<'a> {
    inner: &'a Arc<Inner>,
    /// Methods that are served in this round.
    methods: &'a Table,
    now: Instant,
    callers: Callers,
    /// Number of events at the start of the round. Most are of one kind, and the first reserves room for all.
    expected: usize,
    /// Requests to serve.
    arrivals: Vec<Arrival<'a>>,
    /// Callers to wake.
    woken: Vec<Waker>,
    /// Handlers to stop.
    dropped: Vec<Abort>,
}

impl<'a> Round<'a> {
    fn new(inner: &'a Arc<Inner>, methods: &'a Table, now: Instant) -> Self {
        Self {
            inner,
            methods,
            now,
            callers: Callers::default(),
            expected: 0,
            arrivals: Vec::new(),
            woken: Vec::new(),
            dropped: Vec::new(),
        }
    }

    fn handle(&mut self, state: &mut State, event: Event) {
        match event {
            Event::Request { conn, call, method, deadline, form, body, .. } => {
                self.on_request(state, (conn, call), MethodId(method), deadline, (form, body));
            }
            Event::Response { conn, call, status, form, body } => {
                if self.woken.is_empty() {
                    self.woken.reserve(self.expected);
                }
                self.woken.extend(state.waiting.end(conn, call, Ended::Answered { status, form, body }));
            }
            Event::Cancelled { conn, call } => match state.serving.remove(&(conn, call)) {
                Some(abort) => self.dropped.push(abort),
                // The request may have arrived in the same round.
                None => {
                    if let Some(index) =
                        self.arrivals.iter().rposition(|arrival| arrival.call == call && arrival.conn == conn)
                    {
                        self.arrivals.remove(index);
                    }
                }
            },
            Event::Lost { conn, reason, calls } => {
                state.lose_session(conn, &reason);
                state.roster.on_lost(conn, &reason);
                state.outgoing.retain(|_, other| *other != conn);
                for (call, sent) in calls {
                    let ended = Ended::Lost { reason: reason.clone(), sent };
                    self.woken.extend(state.waiting.end(conn, call, ended));
                }
                state.waiting.on_lost(conn);
                let served = (conn, CallId(0))..=(conn, CallId(u64::MAX));
                let keys: Vec<_> = state.serving.range(served).map(|(key, _)| *key).collect();
                self.dropped.extend(keys.iter().filter_map(|key| state.serving.remove(key)));
                self.arrivals.retain(|arrival| arrival.conn != conn);
            }
            Event::Draining { conn } => {
                state.outgoing.retain(|_, other| *other != conn);
                state.roster.on_draining(conn);
            }
            // The connection has ended already if the peer was refused.
            Event::Connected { conn, remote, inbound, .. } => {
                if !inbound {
                    state.paths.on_heard(remote);
                }
                if let Some(info) = state.endpoint.connection(conn) {
                    let info = state.peer_info(conn, &info);
                    state.roster.on_connected(info);
                }
            }
        }
    }

    /// Ends the calls whose deadline has passed.
    fn end_expired(&mut self, state: &mut State) {
        for (conn, call) in state.waiting.expired(self.now) {
            if let Some(progress) = state.endpoint.last_progress(conn, call)
                && state.waiting.prolong(conn, call, progress, self.now)
            {
                continue;
            }
            let sent = state.endpoint.may_have_run(conn, call);
            state.endpoint.cancel(self.now, conn, call);
            self.woken.extend(state.waiting.end(conn, call, Ended::TimedOut { sent }));
        }
    }

    fn on_request(
        &mut self,
        state: &mut State,
        (conn, call): (ConnId, CallId),
        method: MethodId,
        deadline: Instant,
        (form, body): (Form, Bytes),
    ) {
        let busy = |message| RpcError::not_executed(Code::ServerBusy, message).retry_after(RETRY_AFTER);
        let tag = CallTag::of(form, &body);
        let refusal = match self.methods.get(method) {
            _ if tag.is_some_and(|tag| !tag.covers(&body)) => {
                RpcError::not_executed(Code::Aborted, "the request has parts from two copies of its sender")
            }
            _ if state.serving.len() + self.arrivals.len() >= HANDLERS_MAX => {
                busy(format!("{HANDLERS_MAX} calls are being served"))
            }
            Some(served)
                if !state.endpoint.has_place(self.now, conn) && !(self.inner.is_vital)(&served.name) =>
            {
                busy("as many connections as allowed are in use".to_owned())
            }
            Some(served) => {
                let caller = self.callers.caller(self.inner, state, conn);
                if caller.as_ref().is_some_and(Caller::has_node_key) && !(self.inner.is_open)(&served.name) {
                    let refusal = RpcError::not_executed(
                        Code::Forbidden,
                        format!("{} is not for clients", served.name),
                    );
                    return state.answer(conn, call, None, Response::refusal(&refusal));
                }
                if let Some(caller) = caller {
                    if self.arrivals.is_empty() {
                        self.arrivals.reserve(self.expected);
                    }
                    self.arrivals.push(Arrival { conn, call, tag, caller, deadline, served, form, body });
                }
                return;
            }
            None => {
                RpcError::not_executed(Code::MethodNotFound, format!("no method with id {:#010x}", method.0))
            }
        };
        state.answer(conn, call, None, Response::refusal(&refusal));
    }
}

impl State {
    /// Returns when a round has something to do even if nothing arrives.
    fn timeout(&self) -> Option<Instant> {
        let timeouts = [
            self.endpoint.poll_timeout(),
            self.waiting.deadline(),
            self.restores.timeout(),
            self.paths.timeout(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Ends all calls. Returns the handlers to abort and the callers to wake, both without the lock.
    fn end(&mut self) -> (Vec<Abort>, Vec<Waker>) {
        self.ended = true;
        let serving = std::mem::take(&mut self.serving);
        (serving.into_values().collect(), self.waiting.close())
    }
}

/// Sends all packets of the endpoint.
async fn flush(inner: &Inner, sockets: &Sockets, buffer: &mut Vec<u8>) {
    loop {
        let transmit = {
            let mut state = inner.lock();
            let now = inner.runtime.now();
            // Checked for each packet, because the process may have been copied at any await.
            if state.end_if_restored(&inner.runtime, now) {
                inner.doorbell.ring();
            }
            state.endpoint.poll_transmit(now, sockets.segments_max(), buffer)
        };
        let Some(transmit) = transmit else { return };
        let contents = &buffer[..transmit.size];
        if let Err(error) = poll_fn(|cx| sockets.poll_try_send(cx, &transmit, contents)).await {
            inner.lock().on_send_error(inner.runtime.now(), transmit.destination, &error);
        }
    }
}

/// Logs the dropped datagrams, if the log level is enabled.
fn tell_drops(inner: &Inner, drops: &mut Drops) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }
    let line = drops.line(inner.runtime.now(), inner.lock().endpoint.counters());
    if let Some(dropped) = line {
        tracing::debug!(local_addr = %inner.local_addr, dropped, "datagrams dropped");
    }
}

/// Lets every other task that is ready run once.
async fn yield_once() {
    let mut yielded = false;
    poll_fn(|cx| {
        if yielded {
            return Poll::Ready(());
        }
        yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::atomic::{AtomicU32, Ordering};

    use rpc_core_runtime::sim::World;
    use rpc_core_transport::endpoint::Transmit;

    use super::*;
    use crate::peer::Peer;

    /// Socket that has a datagram at the given poll.
    struct Scripted(AtomicU32);

    impl DatagramSocket for Scripted {
        fn local_addr(&self) -> SocketAddr {
            (Ipv4Addr::LOCALHOST, 1).into()
        }

        fn poll_recv(
            &self,
            _cx: &mut Context<'_>,
            _datagrams: &mut Vec<Datagram>,
        ) -> Poll<std::io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn try_recv(&self, _datagrams: &mut Vec<Datagram>) -> std::io::Result<Option<()>> {
            Ok((self.0.fetch_sub(1, Ordering::Relaxed) == 1).then_some(()))
        }

        fn poll_send(&self, _cx: &mut Context<'_>, _transmit: &Transmit, _contents: &[u8]) -> Poll<()> {
            Poll::Ready(())
        }

        fn segments_max(&self) -> usize {
            1
        }
    }

    #[test]
    fn who_finds_something_at_the_first_look_did_not_idle_and_who_asks_again_did() {
        let world = World::new(1);
        let address = (Ipv4Addr::LOCALHOST, 1).into();
        let runtime = world.start(1);
        let peer = Peer::builder(runtime.clone()).start_insecure(world.bind(1, address)).unwrap();
        let idled = world.run(async move {
            let mut idled = Vec::new();
            // With a span of zero, the socket is polled once and then waited for.
            for (looks, span) in [(1, Duration::ZERO), (1, SPIN_SPAN), (2, SPIN_SPAN), (50, SPIN_SPAN)] {
                let timer = (&mut Timer { deadline: None, sleep: None }, None);
                let (socket, mut patience) = (Scripted(looks.into()), Patience::new(SPIN_SPAN));
                let (inner, mut found) = (&peer.inner, Vec::new());
                let waited = wait(inner, &socket, (&mut patience, span), timer, &mut found).await;
                idled.push((waited.unwrap(), patience.failures));
            }
            // The timeout passes before anything arrives.
            let timer = (&mut Timer { deadline: None, sleep: None }, Some(runtime.now()));
            let (socket, mut patience) = (Scripted(50.into()), Patience::new(SPIN_SPAN));
            let spun = (&mut patience, SPIN_SPAN);
            let waited = wait(&peer.inner, &socket, spun, timer, &mut Vec::new()).await;
            idled.push((waited.unwrap(), patience.failures));
            idled
        });
        assert_eq!(idled, [(false, 0), (false, 0), (true, 0), (true, 0), (true, 1)]);
    }

    /// Socket with a bug.
    struct Broken;

    impl DatagramSocket for Broken {
        fn local_addr(&self) -> SocketAddr {
            (Ipv4Addr::LOCALHOST, 1).into()
        }

        fn poll_recv(&self, _: &mut Context<'_>, _: &mut Vec<Datagram>) -> Poll<std::io::Result<()>> {
            panic!("planted")
        }

        fn try_recv(&self, _: &mut Vec<Datagram>) -> std::io::Result<Option<()>> {
            Ok(None)
        }

        fn poll_send(&self, _: &mut Context<'_>, _: &Transmit, _: &[u8]) -> Poll<()> {
            Poll::Ready(())
        }

        fn segments_max(&self) -> usize {
            1
        }
    }

    /// Otherwise a node would run on without a network, and its calls would wait for ever.
    #[test]
    fn a_peer_whose_task_panics_ends_with_the_reason_and_so_do_its_calls() {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = rpc_core_runtime::driver::system::runtime(tokio.handle().clone());
        let peer = Peer::builder(runtime).start_insecure(Broken).unwrap();
        tokio.block_on(async {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 2));
            let called = peer.remote(address).call::<_, (), crate::rpc::Never>("name", &()).await;
            assert!(called.is_err());
            peer.closed().await;
            let failure = peer.failure().unwrap();
            assert!(failure.ends_with("panicked: planted"), "{failure}");
        });
    }

    #[test]
    fn answers_are_spun_for_while_they_come_soon() {
        let mut patience = Patience::new(Duration::ZERO);
        assert_eq!(patience.span(false), Duration::ZERO, "nobody waits");
        for _ in 0..100 {
            assert_eq!(patience.span(true), SPIN_SPAN);
            patience.on_spun(true);
        }
        let mut spins = 0;
        for _ in 0..100_000 {
            if patience.span(true) == SPIN_SPAN {
                spins += 1;
                patience.on_spun(false);
            }
        }
        assert!((90..=120).contains(&spins), "{spins} of 100,000 waits for a far peer");
        while patience.span(true).is_zero() {}
        patience.on_spun(true);
        assert_eq!(patience.span(true), SPIN_SPAN, "it has come near");
    }

    #[test]
    fn rounds_grow_one_by_one_while_there_is_more_to_read_and_halve_after_a_wait() {
        let mut pace = Pace::default();
        pace.on_wait(true);
        assert_eq!(pace.events, PACE_MIN);
        for grown in PACE_MIN + 1..=PACE_MAX {
            pace.on_wait(false);
            assert_eq!(pace.events, grown);
        }
        pace.on_wait(false);
        assert_eq!(pace.events, PACE_MAX);
        let shrunk = [(); 4].map(|()| {
            pace.on_wait(true);
            pace.events
        });
        assert_eq!(shrunk, [PACE_MAX / 2, PACE_MAX / 4, PACE_MAX / 8, PACE_MIN]);
    }

    #[test]
    fn latency_mode_spins_always() {
        let mut patience = Patience::new(Duration::from_micros(7));
        patience.on_spun(false);
        assert_eq!([true, false].map(|awaited| patience.span(awaited)), [Duration::from_micros(7); 2]);
    }
}
