//! Tests of services and streams in arguments and results, on good and bad networks.

#![allow(clippy::unwrap_used, reason = "also in functions that tests call")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::rpc::handle::HANDLES_PER_BODY_MAX;
use rpc_core::rpc::session::HANDLES_MAX;
use rpc_core::rpc::stream::{self, Window};
use rpc_core::rpc::{CallError, CallOutcome, Code, Ctx, Never, RpcError, ServiceRef, Services, Sink, Source};
use rpc_core::runtime::Runtime;
use rpc_core::sim::{World, sweep};

use crate::interop::bodies::{CounterClient, RefsClient, StreamsClient, counter_services};
use crate::interop::services::{self, PlusOne};
use crate::simulated::{address, failed, rpc_error, start};

/// Service that stores what it is passed.
#[rpc_core::service(name = "keeper")]
trait Keeper {
    /// Stores `counter` for later calls.
    async fn keep(&self, ctx: Ctx, counter: ServiceRef<CounterClient>) -> Result<(), Never>;
    /// Calls the stored service.
    async fn call_kept(&self, ctx: Ctx) -> Result<u64, String>;
    async fn forget_kept(&self, ctx: Ctx) -> Result<(), Never>;
    /// Stores a stream without reading it.
    async fn hold(&self, ctx: Ctx, numbers: Source<u64>) -> Result<(), Never>;
    /// Sends `0..count`.
    #[rpc(timeout = "60m")]
    async fn push(&self, ctx: Ctx, count: u64, numbers: Sink<u64>) -> Result<u64, String>;
}

#[derive(Default)]
struct Store {
    kept: Mutex<Option<ServiceRef<CounterClient>>>,
    held: Mutex<Option<Source<u64>>>,
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl Keeper for Store {
    async fn keep(&self, _: Ctx, counter: ServiceRef<CounterClient>) -> Result<(), Never> {
        *self.kept.lock().unwrap() = Some(counter);
        Ok(())
    }

    async fn call_kept(&self, _: Ctx) -> Result<u64, String> {
        let kept = self.kept.lock().unwrap().clone();
        kept.ok_or("nobody")?.client().map_err(text)?.next(20).await.map_err(text)
    }

    async fn forget_kept(&self, _: Ctx) -> Result<(), Never> {
        *self.kept.lock().unwrap() = None;
        Ok(())
    }

    async fn hold(&self, _: Ctx, numbers: Source<u64>) -> Result<(), Never> {
        *self.held.lock().unwrap() = Some(numbers);
        Ok(())
    }

    async fn push(&self, _: Ctx, count: u64, numbers: Sink<u64>) -> Result<u64, String> {
        send(numbers, count).await.map_err(text)?;
        Ok(count)
    }
}

/// Sends `0..count`.
async fn send(numbers: Sink<u64>, count: u64) -> Result<(), RpcError> {
    for number in 0..count {
        numbers.send(&number).await?;
    }
    numbers.finish().await
}

struct Pair {
    world: World,
    server: Peer,
    client: Peer,
    store: Arc<Store>,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let world = World::new(seed);
        let store = Arc::new(Store::default());
        let server = start(&world, 1, served(&store));
        let client = start(&world, 2, Services::new());
        Self { world, server, client, store }
    }

    fn keeper(&self) -> KeeperClient {
        KeeperClient::new(self.client.remote(address(1)))
    }

    fn refs(&self) -> RefsClient {
        RefsClient::new(self.client.remote(address(1)))
    }

    fn streams(&self) -> StreamsClient {
        StreamsClient::new(self.client.remote(address(1)))
    }
}

fn served(store: &Arc<Store>) -> Services {
    services::all().merge(keeper_services(Arc::clone(store)))
}

/// Returns a service that holds a reference to `counted` while it exists.
fn counter(counted: &Arc<()>) -> ServiceRef<CounterClient> {
    ServiceRef::new(counter_services(Arc::new(PlusOne::new(counted)))).unwrap()
}

/// Reads a stream to its end. Returns the items, and the error if there was one.
async fn read(mut source: Source<u64>) -> (Vec<u64>, Option<RpcError>) {
    let mut items = Vec::new();
    while let Some(item) = source.next().await {
        match item {
            Ok(item) => items.push(item),
            Err(error) => {
                assert!(source.next().await.is_none(), "a stream ends once");
                return (items, Some(error));
            }
        }
    }
    (items, None)
}

#[test]
fn the_server_calls_a_service_that_it_was_passed() {
    let pair = Pair::new(1);
    let (refs, passed) = (pair.refs(), counter(&Arc::new(())));
    assert_eq!(pair.world.run(async move { refs.sum(4, passed).await }), Ok(1 + 2 + 3 + 4));
}

#[test]
fn a_kept_service_outlives_its_call_and_is_released_when_it_is_dropped() {
    let pair = Pair::new(3);
    let (keeper, counted) = (pair.keeper(), Arc::new(()));
    let (passed, client, observer) = (counter(&counted), pair.client.clone(), pair.world.observer());
    pair.world.run(async move {
        keeper.keep(passed).await.unwrap();
        assert_eq!(keeper.call_kept().await, Ok(21));
        assert_eq!(handles(&client), 1);
        keeper.forget_kept().await.unwrap();
        observer.sleep(Duration::from_millis(50)).await;
        assert_eq!(handles(&client), 0, "the release has come");
    });
    assert_eq!(Arc::strong_count(&counted), 1, "the service is gone");
}

#[test]
fn a_client_of_a_lost_connection_gets_a_definite_error() {
    let pair = Pair::new(4);
    let (keeper, counted) = (pair.keeper(), Arc::new(()));
    let (passed, server, observer) = (counter(&counted), pair.server.clone(), pair.world.observer());
    pair.world.run(async move {
        keeper.keep(passed).await.unwrap();
        assert_eq!(server.disconnect(address(2), "tidying up"), 1);
        observer.sleep(Duration::from_millis(100)).await;
        // The next call opens a new connection, to which no service was passed.
        let error = keeper.call_kept().await.unwrap_err();
        assert!(
            matches!(&error, CallError::Method(text) if text.contains("CONNECTION_LOST (not executed)")),
            "{error}"
        );
    });
    assert_eq!(Arc::strong_count(&counted), 1, "the service is gone");
}

#[test]
fn an_idle_connection_lives_as_long_as_a_service_is_held() {
    let pair = Pair::new(5);
    let (keeper, counted) = (pair.keeper(), Arc::new(()));
    let (passed, client, observer) = (counter(&counted), pair.client.clone(), pair.world.observer());
    pair.world.run(async move {
        keeper.keep(passed).await.unwrap();
        observer.sleep(Duration::from_secs(300)).await;
        assert_eq!(keeper.call_kept().await, Ok(21));
        keeper.forget_kept().await.unwrap();
        observer.sleep(Duration::from_secs(60)).await;
        assert_eq!(client.peers(), [], "what nobody needs ends");
    });
}

#[test]
fn a_service_of_this_side_or_of_nowhere_is_not_called() {
    let error = counter(&Arc::new(())).client().unwrap_err();
    assert_eq!((error.code, error.outcome), (Code::BadRequest, CallOutcome::NotExecuted));
    let nowhere: ServiceRef<CounterClient> = rpc_core::rpc::codec::decode(&[0x82, 0, 0]).unwrap();
    assert_eq!(nowhere.client().unwrap_err().code, Code::BadRequest);
    assert!(
        rpc_core::rpc::codec::encode(&counter(&Arc::new(()))).is_err(),
        "it travels only in the body of a call"
    );
}

#[test]
fn handles_above_the_limit_are_refused_before_the_call() {
    const PER_CALL: usize = HANDLES_PER_BODY_MAX;
    let world = World::new(6);
    let kept = Arc::new(Mutex::new(Vec::new()));
    let keeper = Arc::clone(&kept);
    let services = Services::new().method_sync("keep", move |_: Ctx, passed: Vec<ServiceRef>| {
        keeper.lock().unwrap().extend(passed);
        Ok::<_, Never>(())
    });
    let server = start(&world, 1, services);
    let client = start(&world, 2, Services::new());
    let passed: ServiceRef = ServiceRef::new(Services::new()).unwrap();
    let observer = world.observer();
    world.run(async move {
        let remote = client.remote(address(1));
        let keep = |count: usize| remote.call::<_, (), Never>("keep", &vec![passed.clone(); count]).once();
        for _ in 0..HANDLES_MAX / PER_CALL {
            keep(PER_CALL).await.unwrap();
        }
        failed(keep(1).await, Code::ServerBusy, CallOutcome::NotExecuted);
        assert_eq!((handles(&client), kept.lock().unwrap().len()), (HANDLES_MAX, HANDLES_MAX));
        kept.lock().unwrap().clear();
        observer.sleep(Duration::from_millis(20)).await;
        assert_eq!((handles(&client), handles(&server)), (0, 0));
        keep(1).await.unwrap();
        failed(keep(PER_CALL + 1).await, Code::BadRequest, CallOutcome::NotExecuted);
    });
}

#[test]
fn one_method_streams_both_ways() {
    let pair = Pair::new(13);
    pair.world.run(both_ways(pair.streams(), pair.world.observer(), 3_000, 7));
}

#[test]
fn a_stream_that_stays_at_home_works_too() {
    let world = World::new(15);
    let observer = world.observer();
    world.run(async move {
        let (sink, source) = stream::channel(Window { items: 3, bytes: 64 });
        let feed = observer.spawn("feed", send(sink, 100));
        assert_eq!(read(source).await, ((0..100).collect(), None));
        assert_eq!(feed.await.unwrap(), Ok(()));
    });
}

#[test]
fn a_slow_consumer_holds_up_the_producer_at_the_window() {
    let pair = Pair::new(16);
    let (keeper, observer) = (pair.keeper(), pair.world.observer());
    let added = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&added);
    pair.world.run(async move {
        let (sink, source) = stream::channel(Window { items: 100, bytes: 1 << 20 });
        keeper.hold(source).await.unwrap();
        observer.spawn("feed", async move {
            loop {
                sink.send(&1u64).await?;
                counted.fetch_add(1, Ordering::Relaxed);
            }
            #[allow(unreachable_code, reason = "names the type of the error")]
            Ok::<(), RpcError>(())
        });
        observer.sleep(Duration::from_secs(60)).await;
        assert_eq!(added.load(Ordering::Relaxed), 100, "items ahead of a consumer that reads nothing");
        let mut source = pair.store.held.lock().unwrap().take().unwrap();
        for _ in 0..60 {
            assert_eq!(source.next().await, Some(Ok(1)));
        }
        observer.sleep(Duration::from_secs(1)).await;
        let added = added.load(Ordering::Relaxed);
        assert!((150..=160).contains(&added), "{added} items");
    });
}

#[test]
fn a_dropped_source_stops_the_producer() {
    let pair = Pair::new(17);
    let (keeper, observer) = (pair.keeper(), pair.world.observer());
    pair.world.run(async move {
        let (sink, mut source) = stream::channel(Window { items: 10, bytes: 1 << 10 });
        let call = observer.spawn("call", keeper.push(u64::MAX, sink).into_future());
        for number in 0..100 {
            assert_eq!(source.next().await, Some(Ok(number)));
        }
        drop(source);
        let error = call.await.unwrap().unwrap_err();
        assert!(
            matches!(&error, CallError::Method(text) if text.contains("the consumer is gone")),
            "{error}"
        );
        observer.sleep(Duration::from_millis(20)).await;
        assert_eq!((handles(&pair.client), handles(&pair.server)), (0, 0));
    });
}

#[test]
fn a_dropped_or_failed_sink_is_an_error_after_the_items() {
    let pair = Pair::new(18);
    let (keeper, observer) = (pair.keeper(), pair.world.observer());
    pair.world.run(async move {
        for fail in [false, true] {
            let (sink, source) = stream::channel(Window::default());
            keeper.hold(source).await.unwrap();
            for number in 0..5u64 {
                sink.send(&number).await.unwrap();
            }
            if fail {
                sink.fail(RpcError::new(Code::Forbidden, CallOutcome::Executed, "enough"));
            } else {
                drop(sink);
            }
            observer.sleep(Duration::from_millis(20)).await;
            let source = pair.store.held.lock().unwrap().take().unwrap();
            let (items, error) = read(source).await;
            assert_eq!(items, [0, 1, 2, 3, 4]);
            assert_eq!(error.unwrap().code, if fail { Code::Forbidden } else { Code::Aborted });
        }
    });
}

#[test]
fn a_call_that_fails_ends_the_stream_that_it_carried() {
    let pair = Pair::new(19);
    let client = pair.client.clone();
    pair.world.run(async move {
        let remote = client.remote(address(1));
        let (sink, source) = stream::channel::<u64>(Window::default());
        let error = rpc_error(remote.call::<_, (), Never>("no.such.method", &sink).await);
        assert_eq!(error.outcome, CallOutcome::NotExecuted);
        let (items, error) = read(source).await;
        assert_eq!((items, error.unwrap().code), (vec![], Code::Aborted));
        let (sink, source) = stream::channel::<u64>(Window::default());
        drop(remote.call::<_, (), Never>("never.sent", &source));
        assert_eq!(sink.send(&1).await.unwrap_err().code, Code::Aborted);
        assert_eq!(handles(&client), 0);
    });
}

#[test]
fn an_answer_that_nobody_reads_does_not_keep_its_stream() {
    let pair = Pair::new(20);
    let (client, server, observer) = (pair.client.clone(), pair.server.clone(), pair.world.observer());
    pair.world.run(async move {
        let listing = client.remote(address(1)).at("stream");
        // The answer is decoded as another type, so the stream in it is not claimed.
        let error = rpc_error(listing.call::<_, String, Never>("count", &1u64).await);
        assert_eq!(error.code, Code::Codec);
        assert_eq!(handles(&server), 1);
        observer.sleep(Duration::from_secs(11)).await;
        assert_eq!(handles(&server), 0);
    });
}

#[test]
fn a_lost_connection_ends_both_ends_with_an_error() {
    let pair = Pair::new(21);
    let (keeper, observer, world) = (pair.keeper(), pair.world.observer(), pair.world.clone());
    pair.world.run(async move {
        let (sink, source) = stream::channel(Window { items: 10, bytes: 1 << 10 });
        keeper.hold(source).await.unwrap();
        let (numbers, theirs) = stream::channel::<u64>(Window::default());
        let call = observer.spawn("call", keeper.push(u64::MAX, numbers).into_future());
        let reader = observer.spawn("reader", read(theirs));
        observer.sleep(Duration::from_millis(50)).await;
        world.crash(1);
        let _server = start(&world, 1, served(&Arc::default()));
        assert_eq!(rpc_error(call.await.unwrap()).outcome, CallOutcome::Unknown);
        let (items, error) = reader.await.unwrap();
        assert_eq!(items, (0..items.len() as u64).collect::<Vec<_>>());
        assert_eq!(error.unwrap().code, Code::ConnectionLost);
        assert_eq!(sink.stopped().await.code, Code::ConnectionLost);
    });
}

/// Returns a link with all kinds of faults.
fn bad_link(loss: u32) -> LinkPolicy {
    LinkPolicy {
        loss,
        duplicate: 100_000,
        corrupt: 20_000,
        delay_min_us: 50,
        delay_max_us: 5_000,
        ..LinkPolicy::default()
    }
}

#[test]
fn streams_are_whole_and_in_order_over_bad_networks() {
    for (seed, loss) in (100..).zip([0, 10_000, 50_000, 100_000, 300_000]) {
        let pair = Pair::new(seed);
        pair.world.set_default_link(bad_link(loss));
        let (streams, client, observer) = (pair.streams(), pair.client.clone(), pair.world.observer());
        pair.world.run(async move {
            let tasks: Vec<_> = (0..8u64)
                .map(|number| {
                    let (streams, runtime) = (streams.clone(), observer.clone());
                    observer.spawn("stream", both_ways(streams, runtime, 300 + 50 * number, 1 + 13 * number))
                })
                .collect();
            for task in tasks {
                task.await.unwrap();
            }
            observer.sleep(Duration::from_secs(2)).await;
            assert_eq!(handles(&client), 0, "at loss {loss}");
        });
    }
}

/// Streams `count` numbers to the server and back, with windows of `items`.
async fn both_ways(streams: StreamsClient, runtime: Runtime, count: u64, items: u64) {
    let window = Window { items, bytes: 64 * items };
    let (numbers, theirs) = stream::channel(window);
    let (doubled, source) = stream::channel(window);
    let call = streams.double(theirs, doubled).timeout(Duration::from_secs(3_600)).into_future();
    let (call, feed) = (runtime.spawn("call", call), runtime.spawn("feed", send(numbers, count)));
    assert_eq!(read(source).await, ((0..count).map(|number| 2 * number).collect(), None));
    assert_eq!(feed.await.unwrap(), Ok(()));
    assert_eq!(call.await.unwrap(), Ok(()));
}

#[test]
fn every_stream_ends_once_whatever_restarts() {
    for seed in sweep::cases(200..220) {
        let pair = Pair::new(seed);
        pair.world.set_default_link(bad_link(50_000));
        let (keeper, observer, world) = (pair.keeper(), pair.world.observer(), pair.world.clone());
        let client = pair.client.clone();
        let mut random = pair.world.fork_random();
        pair.world.run(async move {
            let mut tasks = Vec::new();
            let mut _server = pair.server;
            for round in 0..6 {
                for _ in 0..4 {
                    let count = 1 + random.below(2_000);
                    let (sink, source) = stream::channel(Window { items: 64, bytes: 1 << 12 });
                    let call = keeper.push(count, sink).timeout(Duration::from_secs(30)).into_future();
                    let call = observer.spawn("call", call);
                    tasks.push(observer.spawn("reader", async move {
                        let (items, error) = read(source).await;
                        assert_eq!(items, (0..items.len() as u64).collect::<Vec<_>>(), "no gap, no repeat");
                        assert_eq!(error.is_none(), items.len() as u64 == count, "complete or an error");
                        let called = call.await.unwrap();
                        assert!(called.is_err() || error.is_none(), "{called:?} and {error:?}");
                    }));
                }
                observer.sleep(Duration::from_millis(random.below(200))).await;
                if round % 2 == 1 {
                    world.crash(1);
                    _server = start(&world, 1, served(&Arc::default()));
                }
            }
            for task in tasks {
                task.await.expect("a reader ends");
            }
            observer.sleep(Duration::from_secs(2)).await;
            assert_eq!(handles(&client), 0, "seed {seed}");
        });
    }
}

#[test]
fn many_small_items_cost_less_than_as_many_calls() {
    const COUNT: u64 = 20_000;
    let pair = Pair::new(22);
    let (keeper, observer, client) = (pair.keeper(), pair.world.observer(), pair.client.clone());
    pair.world.run(async move {
        let sent = || client.counters().datagrams_sent + client.counters().datagrams_received;
        let (before, begun) = (sent(), observer.now());
        let (sink, source) = stream::channel(Window::default());
        let call = observer.spawn("call", keeper.push(COUNT, sink).into_future());
        assert_eq!(read(source).await.0.len() as u64, COUNT);
        call.await.unwrap().unwrap();
        let (streamed, took) = (sent() - before, observer.now() - begun);
        let (before, begun) = (sent(), observer.now());
        let tasks: Vec<_> = (0..64)
            .map(|_| {
                let keeper = keeper.clone();
                observer.spawn("caller", async move {
                    for _ in 0..COUNT / 64 {
                        keeper.forget_kept().await.unwrap();
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        let (called, calls_took) = (sent() - before, observer.now() - begun);
        assert!(streamed * 4 < called, "{streamed} datagrams for items, {called} for calls");
        assert!(took * 4 < calls_took, "{took:?} for items, {calls_took:?} for calls");
    });
}

#[test]
fn a_draining_server_still_calls_back() {
    let pair = Pair::new(23);
    let (refs, server, observer) = (pair.refs(), pair.server.clone(), pair.world.observer());
    let slow = Services::new().method("next", |ctx: Ctx, cake: u64| async move {
        ctx.runtime.sleep(Duration::from_millis(100)).await;
        Ok::<_, Never>(cake)
    });
    pair.world.run(async move {
        let call = observer.spawn("call", refs.sum(5, ServiceRef::new(slow).unwrap()).into_future());
        observer.sleep(Duration::from_millis(150)).await;
        server.drain(Duration::from_secs(5)).await;
        assert_eq!(call.await.unwrap(), Ok(1 + 2 + 3 + 4));
    });
}

#[test]
fn what_an_answer_carried_lives_as_long_as_it_is_held() {
    let pair = Pair::new(24);
    let (refs, streams, observer) = (pair.refs(), pair.streams(), pair.world.observer());
    let (client, server) = (pair.client.clone(), pair.server.clone());
    pair.world.run(async move {
        let waiter = refs.make().await.unwrap();
        let mut listing = streams.count(3_000).await.unwrap();
        assert_eq!(listing.next().await, Some(Ok(0)));
        assert_eq!((handles(&client), handles(&server)), (2, 2));
        observer.sleep(Duration::from_secs(30)).await;
        assert_eq!(waiter.client().unwrap().next(7).await, Ok(8));
        let (items, error) = read(listing).await;
        assert_eq!((items.len(), error), (2_999, None));
        let mut endless = streams.count(u64::MAX).await.unwrap();
        assert_eq!(endless.next().await, Some(Ok(0)));
        drop((waiter, endless));
        observer.sleep(Duration::from_millis(50)).await;
        assert_eq!((handles(&client), handles(&server)), (0, 0));
    });
}

/// A stream in the arguments of a call and one in its answer have the same index.
#[test]
fn one_call_carries_a_stream_each_way() {
    let world = World::new(25);
    let doubled = Services::new().method("doubled", |ctx: Ctx, mut numbers: Source<u64>| async move {
        let (sink, source) = stream::channel(Window::default());
        ctx.runtime.spawn("doubled", async move {
            while let Some(number) = numbers.next().await {
                sink.send(&(2 * number?)).await?;
            }
            sink.finish().await
        });
        Ok::<_, Never>(source)
    });
    let (server, client) = (start(&world, 1, doubled), start(&world, 2, Services::new()));
    let observer = world.observer();
    world.run(async move {
        let (sink, numbers) = stream::channel::<u64>(Window::default());
        let call = client.remote(address(1)).call::<_, Source<u64>, Never>("doubled", &numbers);
        let source = call.await.unwrap();
        assert_eq!((handles(&client), handles(&server)), (2, 2));
        let feed = observer.spawn("feed", send(sink, 2_000));
        assert_eq!(read(source).await, ((0..2_000).map(|number| 2 * number).collect(), None));
        assert_eq!(feed.await.unwrap(), Ok(()));
        observer.sleep(Duration::from_millis(50)).await;
        assert_eq!((handles(&client), handles(&server)), (0, 0));
    });
}

#[test]
fn a_peer_that_ends_by_itself_ends_the_streams_that_it_reads() {
    let pair = Pair::new(27);
    let (streams, client) = (pair.streams(), pair.client.clone());
    pair.world.run(async move {
        let mut listing = streams.count(u64::MAX).await.unwrap();
        assert_eq!(listing.next().await, Some(Ok(0)));
        client.close().await;
        assert_eq!(read(listing).await.1.unwrap().code, Code::ConnectionLost);
    });
}

/// The peer sends correctly encoded messages that violate the protocol.
#[test]
fn a_hostile_session_ends_its_own_streams_and_no_other_thing() {
    let pair = Pair::new(28);
    let (remote, observer) = (pair.client.remote(address(1)), pair.world.observer());
    let (server, store) = (pair.server.clone(), Arc::clone(&pair.store));
    pair.world.run(async move {
        let raw = |method: &str, body: &dyn Fn(&str) -> rpc_core::rpc::Call<(), Never>| body(method).once();
        // The first call on the connection carries the handle 0, the answer of the second one the handle 160.
        let (_sink, numbers) = stream::channel::<u64>(Window { items: 10, bytes: 1_000 });
        remote.at("keeper").call::<_, (), Never>("hold", &numbers).await.unwrap();
        let listing = remote.at("stream").call::<_, Source<u64>, Never>("count", &3_000u64).await.unwrap();
        assert_eq!(handles(&server), 2);
        raw("@ref.release", &|method| remote.call(method, &[160u64])).await.unwrap();
        for method in ["@ref.release", "@handle.claim"] {
            raw(method, &|method| remote.call(method, &vec![7u64; 256])).await.unwrap();
            let too_many = raw(method, &|method| remote.call(method, &vec![7u64; 257]));
            failed(too_many.await, Code::BadRequest, CallOutcome::NotExecuted);
        }
        assert_eq!(read(listing).await.0.len(), 3_000, "no service was released, so nothing was");
        let none = None::<RpcError>;
        let push = (0u64, 0u64, 11u64, Bytes::from_static(&[1; 11]), false, none);
        let error = rpc_error(raw("@stream.push", &|method| remote.call(method, &push)).await);
        assert_eq!(error.code, Code::BadRequest, "ten were granted");
        let held = store.held.lock().unwrap().take().unwrap();
        assert_eq!(read(held).await.1.unwrap().code, Code::BadRequest);
        observer.sleep(Duration::from_millis(50)).await;
        assert_eq!(handles(&server), 0);
    });
}

/// Returns the number of services and streams that `peer` passed or received.
fn handles(peer: &Peer) -> usize {
    peer.peers().iter().map(|info| info.handles).sum()
}
