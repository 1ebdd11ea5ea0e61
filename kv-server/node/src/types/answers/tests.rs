use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use rpc_core::sim::World;

use super::*;

const MIB: usize = 1 << 20;

/// Runs `test` in virtual time, with 16 MiB of which large answers get 12.
fn run<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(AnswerMemory, Runtime) -> F) {
    let world = World::new(1);
    world.run(test(AnswerMemory::new(world.observer(), 16 * MIB), world.observer()));
}

/// Sends answers of 1 MiB to a new reader that needs `time` for each, until it is evicted. `None` never takes one.
fn spawn_reader(memory: &AnswerMemory, runtime: &Runtime, time: Option<Duration>) {
    let reader = memory.reader();
    let clock = runtime.clone();
    runtime.spawn("reader", async move {
        let read = async {
            loop {
                let _answer = load(&reader).await;
                let Some(time) = time else { return std::future::pending().await };
                for _ in 0..16 {
                    clock.sleep(time / 16).await;
                    reader.note_taken(MIB / 16);
                }
            }
        };
        tokio::select! {
            biased;
            () = reader.evicted() => assert_eq!(time, None, "a reader that makes progress is evicted"),
            () = read => {}
        }
    });
}

async fn load(reader: &Reader) -> Bytes {
    static VALUE: [u8; MIB] = [0; MIB];
    let _reservation = reader.reserve(MIB).await.unwrap();
    reader.charge(Bytes::from_static(&VALUE))
}

#[test]
fn bytes_are_charged_until_their_last_slice_is_dropped() {
    run(|memory, _| async move {
        let mut answer = load(&memory.reader()).await;
        let part = answer.split_to(10);
        drop(answer);
        assert_eq!(memory.used(), MIB);
        drop(part);
        assert_eq!(memory.used(), 0);
    });
}

#[test]
fn one_reader_leaves_memory_for_others_and_all_leave_some_for_small_answers() {
    run(|memory, _| async move {
        let greedy = memory.reader();
        let mut reservations: Vec<_> = std::iter::from_fn(|| greedy.try_reserve(MIB)).collect();
        assert_eq!(reservations.len(), 6);
        reservations.extend(std::iter::from_fn(|| memory.reader().try_reserve(MIB)));
        assert_eq!(reservations.len(), 12);
        let mut waiting = pin!(greedy.reserve(MIB));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(greedy.try_reserve(SMALL_SIZE_MAX).is_some());
        drop(reservations);
        assert!(waiting.now_or_never().is_some());
    });
}

#[test]
fn an_answer_above_the_memory_is_refused_and_the_largest_one_gets_its_turn() {
    run(|memory, runtime| async move {
        let reader = memory.reader();
        let too_large = TooLarge { size: 12 * MIB + 1, size_max: 12 * MIB };
        assert_eq!(reader.reserve(12 * MIB + 1).await.unwrap_err(), too_large);
        for _ in 0..20 {
            spawn_reader(&memory, &runtime, Some(Duration::from_millis(16)));
        }
        runtime.sleep(Duration::from_millis(100)).await;
        assert!(runtime.timeout(Duration::from_secs(2), reader.reserve(12 * MIB)).await.is_ok());
    });
}

#[test]
fn stalled_and_slow_readers_do_not_starve_a_healthy_one() {
    for time in [None, Some(Duration::from_secs(1))] {
        run(|memory, runtime| async move {
            for _ in 0..200 {
                spawn_reader(&memory, &runtime, time);
            }
            // Slow readers are known as such once each has taken an answer.
            runtime.sleep(Duration::from_secs(if time.is_some() { 20 } else { 1 })).await;
            assert!(memory.used() <= 13 * MIB);
            let healthy = memory.reader();
            let limit = Duration::from_secs(if time.is_some() { 18 } else { 3 });
            assert!(runtime.timeout(limit, load(&healthy)).await.is_ok(), "{time:?}");
        });
    }
}

#[test]
fn a_stalled_reader_is_evicted_only_if_its_memory_is_needed() {
    run(|memory, runtime| async move {
        let stalled = memory.reader();
        let answer = stalled.charge(vec![0; 12 * MIB].into());
        assert!(runtime.timeout(Duration::from_secs(60), stalled.evicted()).await.is_err());
        let other = memory.reader();
        let mut waiting = pin!(other.reserve(MIB));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(runtime.timeout(LOOK_INTERVAL * 2, stalled.evicted()).await.is_ok());
        drop(answer);
        assert!(waiting.now_or_never().is_some());
    });
}

#[test]
fn no_more_readers_are_evicted_than_a_waiter_needs() {
    run(|memory, runtime| async move {
        let readers: Vec<_> = (0..12).map(|_| memory.reader()).collect();
        let mut answers = Vec::new();
        for reader in &readers {
            answers.push(load(reader).await);
        }
        runtime.sleep(Duration::from_secs(5) + LOOK_INTERVAL / 2).await;

        let other = memory.reader();
        assert!(runtime.timeout(LOOK_INTERVAL, other.reserve(2 * MIB)).await.is_err());
        assert_eq!(readers.iter().filter(|reader| reader.evicted().now_or_never().is_some()).count(), 2);
    });
}

#[test]
fn charges_beyond_the_size_evict_a_stalled_reader_although_nothing_waits() {
    run(|memory, runtime| async move {
        let stalled = memory.reader();
        let _answer = stalled.charge(vec![0; 17 * MIB].into());
        assert!(runtime.timeout(Duration::from_secs(3) + LOOK_INTERVAL, stalled.evicted()).await.is_ok());
    });
}

/// Returns the time after which a reader is evicted that holds all memory, if that is within a minute. Its socket accepts no
/// further bytes, and `delivery` gets the number of whole seconds so far.
async fn eviction_time(
    memory: &AnswerMemory,
    runtime: &Runtime,
    delivery: fn(u64) -> Delivery,
) -> Option<u64> {
    let (clock, began) = (runtime.clone(), runtime.now());
    let reader = memory.reader();
    reader.set_probe(move || delivery((clock.now() - began).as_secs()));
    let _answer = reader.charge(vec![0; 17 * MIB].into());

    runtime.timeout(Duration::from_secs(60), reader.evicted()).await.ok()?;
    Some((runtime.now() - began).as_secs())
}

#[test]
fn a_reader_stays_as_long_as_its_socket_delivers_something() {
    run(|memory, runtime| async move {
        let slow_reader = |seconds| Delivery { size: seconds / 2 * 1_400, is_in_transit: false };
        assert_eq!(eviction_time(&memory, &runtime, slow_reader).await, None);
        let lossy_link = |seconds| Delivery { size: seconds / 9 * 1_400, is_in_transit: true };
        assert_eq!(eviction_time(&memory, &runtime, lossy_link).await, None);
    });
}

#[test]
fn a_reader_whose_socket_delivers_no_answer_is_evicted() {
    run(|memory, runtime| async move {
        let only_pings = |seconds| Delivery { size: seconds * 17, is_in_transit: false };
        assert_eq!(eviction_time(&memory, &runtime, only_pings).await, Some(3));
        let broken_link = |_| Delivery { size: 0, is_in_transit: true };
        assert_eq!(eviction_time(&memory, &runtime, broken_link).await, Some(10));
    });
}
