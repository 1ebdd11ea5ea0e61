//! Tests of all kinds of bad links with all sizes of messages: the guarantees for calls must hold on any
//! network.
//!
//! {0, 1, 5, 10, 30 % loss} x {reordering} x {duplication} x {corruption} x {sizes near every limit of the
//! transport} x {plain, encrypted}, in virtual time. Each call must end once and not after its deadline. Its
//! method must run at most once: exactly once if there is a result, and never if the error says *not
//! executed*. After the links recover, every call must succeed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::rpc::registry::Method;
use rpc_core::rpc::schema::MethodSchema;
use rpc_core::rpc::{CallOutcome, Failure, MethodPolicy, Never, Services};
use rpc_core::security::{Security, SharedKey};
use rpc_core::sim::{World, sweep};

use crate::simulated::address;

/// Maximum body size that fits into one packet of 1,200 bytes, with the overheads from rpc-core/PROTOCOL.md.
const ONE_PACKET: usize = 1_200 - 29 - 35;

/// Sizes of bodies that are sent in both directions.
const ECHOED: [usize; 8] =
    [0, 1, ONE_PACKET - 1, ONE_PACKET, ONE_PACKET + 1, (64 << 10) - 1, 64 << 10, (64 << 10) + 1];
/// Sizes of bodies that are sent in one direction: to the server in one call, to the client in the next.
const LARGE: [usize; 2] = [1 << 20, 16 << 20];

const LOSSES: [u32; 5] = [0, 10_000, 50_000, 100_000, 300_000];
/// Maximum duration of a call on a bad link, in virtual time.
const PATIENCE: Duration = Duration::from_secs(20);

/// Generates a test for each loss rate, so that they run in parallel.
macro_rules! tests {
    ($security:expr) => {
        use super::*;

        #[test]
        fn calls_keep_their_word_at_no_loss() {
            every_link_with(LOSSES[0], &$security);
        }

        #[test]
        fn calls_keep_their_word_at_1_percent_loss() {
            every_link_with(LOSSES[1], &$security);
        }

        #[test]
        fn calls_keep_their_word_at_5_percent_loss() {
            every_link_with(LOSSES[2], &$security);
        }

        #[test]
        fn calls_keep_their_word_at_10_percent_loss() {
            every_link_with(LOSSES[3], &$security);
        }

        #[test]
        fn calls_keep_their_word_at_30_percent_loss() {
            every_link_with(LOSSES[4], &$security);
        }
    };
}

mod plain {
    tests!(Security::insecure());
}

mod sealed {
    tests!(Security::shared_key(SharedKey::new([7; 32])));
}

fn every_link_with(loss: u32, security: &Security) {
    // The worst link comes first.
    for (index, delay_max_us) in sweep::cases([(1, 8_000), (0, 600)]) {
        for (duplication, duplicate) in sweep::cases([(2, 50_000), (0, 0)]) {
            for (corruption, corrupt) in sweep::cases([(4, 10_000), (0, 0)]) {
                let number = index + duplication + corruption;
                let policy = LinkPolicy {
                    loss,
                    duplicate,
                    corrupt,
                    delay_min_us: 400,
                    delay_max_us,
                    ..LinkPolicy::default()
                };
                // The largest message takes most of the time, so even the full sweep sends it only over the
                // best and the worst link of each loss rate.
                let whole = sweep::pick(loss == 0, number == 0 || number == 7);
                run(u64::from(loss) + number, security, policy, &LARGE[..if whole { 2 } else { 1 }]);
            }
        }
    }
}

/// Direction and size of a call's body.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Echo(usize),
    Up(usize),
    Down(usize),
}

/// Tests one kind of link: all sizes at once, and again after the link has recovered.
fn run(seed: u64, security: &Security, policy: LinkPolicy, large: &[usize]) {
    let large = large.iter().flat_map(|size| [Kind::Up(*size), Kind::Down(*size)]);
    let kinds: Vec<Kind> = ECHOED.into_iter().map(Kind::Echo).chain(large).collect();
    let world = World::new(seed);
    world.set_default_link(policy);
    let executions: Vec<_> = kinds.iter().map(|_| Arc::new(AtomicU64::new(0))).collect();
    let _server = start(&world, 1, security, services(&kinds, &executions));
    let client = start(&world, 2, security, Services::new());
    let (observer, handle) = (world.observer(), world.clone());
    world.run(async move {
        let mut calls = Vec::new();
        for (index, kind) in kinds.iter().copied().enumerate() {
            let (remote, clock) = (client.remote(address(1)), observer.clone());
            // Every fourth call has a short timeout, so that deadlines occur in every phase of a transfer.
            let timeout = if index % 4 == 3 { Duration::from_millis(15) } else { PATIENCE };
            calls.push(observer.spawn("caller", async move {
                let started = clock.now();
                let answer = remote.call_raw(&format!("m{index}"), request(kind)).timeout(timeout).await;
                let late = (clock.now() - started).saturating_sub(timeout);
                assert!(late <= Duration::from_millis(2), "{kind:?} ended {late:?} after its deadline");
                answer
            }));
        }
        let mut answers = Vec::new();
        for call in calls {
            answers.push(call.await.expect("a caller does not panic"));
        }
        // Delayed packets arrive now. They must not be executed.
        observer.sleep(Duration::from_secs(5)).await;
        for ((kind, answer), executions) in kinds.iter().zip(&answers).zip(&executions) {
            judge(*kind, answer, executions.load(Ordering::Relaxed), policy);
        }
        if policy.loss > 0 {
            assert!(handle.fault_hits().lost > 0, "nothing was lost: {:?}", handle.fault_hits());
        }
        handle.set_default_link(LinkPolicy { delay_min_us: 500, delay_max_us: 500, ..LinkPolicy::default() });
        for (index, kind) in kinds.iter().copied().enumerate() {
            let call = client.remote(address(1)).call_raw(&format!("m{index}"), request(kind));
            let answer = call
                .timeout(Duration::from_secs(2))
                .await
                .unwrap_or_else(|error| panic!("{kind:?} is not served 2 s after {policy:?}: {error:?}"));
            assert_eq!(answer, expected(kind));
        }
    });
}

fn judge(kind: Kind, answer: &Result<Bytes, Failure>, executions: u64, policy: LinkPolicy) {
    assert!(executions <= 1, "{kind:?} ran {executions} times on {policy:?}");
    match answer {
        Ok(body) => {
            assert_eq!(executions, 1, "{kind:?} has a result and never ran");
            assert!(*body == expected(kind), "{kind:?} came back changed on {policy:?}");
        }
        Err(Failure::Method(_)) => panic!("{kind:?}: no method here has an error of its own"),
        Err(Failure::Rpc(error)) if error.outcome == CallOutcome::NotExecuted => {
            assert_eq!(executions, 0, "{kind:?} ran, and the caller was told: {error}");
        }
        Err(Failure::Rpc(error)) => assert_eq!(error.outcome, CallOutcome::Unknown, "{error}"),
    }
}

fn request(kind: Kind) -> Bytes {
    match kind {
        Kind::Echo(size) | Kind::Up(size) => pattern(size),
        Kind::Down(_) => Bytes::new(),
    }
}

fn expected(kind: Kind) -> Bytes {
    match kind {
        Kind::Echo(size) | Kind::Down(size) => pattern(size),
        Kind::Up(size) => digest(&pattern(size)),
    }
}

fn digest(body: &[u8]) -> Bytes {
    // Words instead of bytes, because tests are compiled without optimization.
    let (words, remaining) = body.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let remaining = remaining.iter().map(|byte| u64::from(*byte));
    let sum = words.chain(remaining).fold(body.len() as u64, |sum, word| sum.rotate_left(5) ^ word);
    Bytes::copy_from_slice(&sum.to_be_bytes())
}

/// Returns bytes that differ at every offset within a packet, so that a misplaced part is detected.
fn pattern(size: usize) -> Bytes {
    // The length of the block is a prime, so that pieces at a wrong place are noticed.
    let block: Vec<u8> = (0..4_099u32).map(|index| (index.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut pattern = block.repeat(size / block.len() + 1);
    pattern.truncate(size);
    pattern.into()
}

fn services(kinds: &[Kind], executions: &[Arc<AtomicU64>]) -> Services {
    let mut services = Services::new();
    for (index, (kind, executions)) in kinds.iter().copied().zip(executions).enumerate() {
        let executions = Arc::clone(executions);
        let handler = move |_, body: Bytes| -> rpc_core::runtime::BoxFuture<Result<Bytes, Failure>> {
            executions.fetch_add(1, Ordering::Relaxed);
            let answer = match kind {
                Kind::Echo(_) => body,
                Kind::Up(_) => digest(&body),
                Kind::Down(size) => pattern(size),
            };
            Box::pin(async move { Ok(answer) })
        };
        let schema = MethodSchema::of_closure::<(), (), Never>(false);
        let method = Method { schema, handler: Arc::new(handler), policy: MethodPolicy::default() };
        services = services.raw(&format!("m{index}"), method);
    }
    services
}

fn start(world: &World, node: u64, security: &Security, services: Services) -> Peer {
    let builder = Peer::builder(world.start(node)).services(services).security(security.clone());
    builder.start(world.bind(node, address(node))).expect("names without collision")
}
