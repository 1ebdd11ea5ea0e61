//! Tests for the limits of a peer, and for what it releases.

use rpc_core_transport::endpoint::{CallId, Config, ConnId};

use super::*;
use crate::peer::HANDLERS_MAX;
use crate::rpc::scope;

#[test]
fn a_peer_that_serves_as_much_as_it_can_says_so_before_work_starts() {
    let (world, server, client, executions) = pair(20);
    let (observer, counted) = (world.observer(), Arc::clone(&executions));
    world.run(async move {
        let calc = client.remote(address(1)).at("calc");
        assert_eq!(calc.call::<_, u64, Never>("count", &()).await, Ok(0));
        let fill = |count: usize| {
            let tasks = (0..count).map(|index| {
                let key = (ConnId(0), CallId(index as u64));
                (key, observer.spawn_detached("handler", std::future::pending()))
            });
            server.inner.lock().serving = tasks.collect();
        };
        fill(HANDLERS_MAX - 1);
        assert_eq!(calc.call::<_, u64, Never>("count", &()).once().await, Ok(1), "there is room for one");
        fill(HANDLERS_MAX);
        let error = failed(
            calc.call::<_, u64, Never>("count", &()).once().await,
            Code::ServerBusy,
            CallOutcome::NotExecuted,
        );
        assert!(error.retry_after.is_some_and(|pause| !pause.is_zero()), "{error}");
        assert_eq!(counted.load(Ordering::Relaxed), 2);
        fill(0);
        assert_eq!(calc.call::<_, u64, Never>("count", &()).once().await, Ok(2));
    });
}

#[test]
fn a_connection_whose_peer_drains_is_left_for_a_new_one() {
    let (world, server, client, executions) = pair(23);
    let (handle, observer) = (world.clone(), world.observer());
    let successor = calc(&executions);
    world.run(async move {
        let calc = client.remote(address(1)).at("calc");
        let open = calc.call::<_, (), Never>("wait", &60_000u64).timeout(Duration::from_secs(90));
        let open = observer.spawn("caller", open.into_future());
        observer.sleep(Duration::from_millis(50)).await;
        observer.spawn("drain", async move { server.drain(Duration::from_secs(60)).await });
        observer.sleep(Duration::from_millis(50)).await;
        assert!(client.inner.lock().outgoing.is_empty());
        // The new peer has the address immediately; the old connection refuses until it is known to be dead.
        let _server = start(&handle, 1, successor);
        let next = calc.call::<_, u64, Never>("count", &()).once().timeout(Duration::from_millis(200));
        assert_eq!(next.await, Ok(0));
        open.abort();
    });
    assert_eq!(executions.load(Ordering::Relaxed), 1);
}

#[test]
fn above_the_limit_of_connections_only_what_is_vital_is_served() {
    let (world, executions) = (World::new(24), Arc::new(AtomicU64::new(0)));
    let server = start_with(&world, 1, |builder| {
        let config = Config { connections_max: 1, ..Config::default() };
        builder.services(calc(&executions)).config(config).vital(|method| method == "divide")
    });
    let [first, second] = [2, 3].map(|node| start(&world, node, Services::new()));
    let observer = world.observer();
    world.run(async move {
        let [first, second] = [first, second].map(|client| client.remote(server.local_addr()));
        let open = observer.spawn("caller", first.call::<_, (), Never>("wait", &300_u64).into_future());
        observer.sleep(Duration::from_millis(50)).await;
        let refused = second.call::<_, u64, Never>("count", &()).once().await;
        let error = failed(refused, Code::ServerBusy, CallOutcome::NotExecuted);
        assert!(error.retry_after.is_some_and(|pause| !pause.is_zero()), "{error}");
        assert_eq!(second.call::<_, i64, DivideByZero>("divide", &(6, 2)).once().await, Ok(3));
        assert_eq!(second.call::<_, u64, Never>("count", &()).await, Ok(0), "it waits for its turn");
        assert_eq!(open.await.unwrap(), Ok(()));
        assert_eq!(first.call::<_, u64, Never>("count", &()).await, Ok(1), "on a new connection");
    });
}

#[test]
fn an_answer_without_room_is_an_error_that_says_that_the_call_ran() {
    let world = World::new(25);
    let large = Services::new()
        .method_sync("large", |_: Ctx, (): ()| Ok::<_, Never>(bytes::Bytes::from(vec![7; 60_000])));
    let config = Config { answers_bytes_max: 0, message_size_max: 100_000, ..Config::default() };
    let server = start_with(&world, 1, |builder| builder.services(large).config(config));
    let client = start(&world, 2, Services::new());
    world.run(async move {
        let remote = client.remote(server.local_addr());
        let call = || remote.call::<_, bytes::Bytes, Never>("large", &());
        let both = futures_util::future::join(call().once().into_future(), call().once().into_future());
        let (first, second) = both.await;
        assert_eq!(first.map(|body| body.len()), Ok(60_000));
        failed(second, Code::ServerBusy, CallOutcome::Executed);
        let call = || call().idempotent(true).into_future();
        let both = futures_util::future::join(call(), call());
        assert!(matches!(both.await, (Ok(_), Ok(_))), "what may run again does");
    });
}

#[test]
fn a_guard_that_a_handler_leaves_with_its_answer_is_kept_until_that_has_arrived() {
    // The first handler ends at its first poll.
    for wait in [None, Some(Duration::from_millis(5))] {
        let (world, guard) = (World::new(26), Arc::new(()));
        let left = Arc::clone(&guard);
        let services = calc(&Arc::default()).method("large", move |ctx: Ctx, (): ()| {
            let guard = Arc::clone(&left);
            async move {
                if let Some(wait) = wait {
                    ctx.runtime.sleep(wait).await;
                }
                scope::keep_with_answer(guard);
                Ok::<_, Never>(bytes::Bytes::from(vec![7; 60_000]))
            }
        });
        let (server, client) = (start(&world, 1, services), start(&world, 2, Services::new()));
        world.run(async move {
            let calc = client.remote(server.local_addr()).at("calc");
            let answer = calc.call::<_, bytes::Bytes, Never>("large", &()).await;
            assert_eq!(answer.map(|body| body.len()), Ok(60_000));
            assert_eq!(Arc::strong_count(&guard), 3, "the server does not know yet that it has arrived");
            calc.call::<_, (), Never>("wait", &5_u64).await.unwrap();
            assert_eq!(Arc::strong_count(&guard), 2);
        });
    }
}
