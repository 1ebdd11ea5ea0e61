//! Fault that clones a client process, as serverless platforms and CRIU do. Both copies then work on one key, with the
//! same session and the same connections. Each answer must be that of the copy's own request.

mod twins;

use std::time::Duration;

use futures_util::future::join;
use kv_client::Client;
use rpc_core::random::SeededRandom;

use self::twins::{Route, Twin, Twins};
use super::{KeyWrite, Recorder, Worker};

/// Place and time at which the copy runs.
#[derive(Clone, Copy, Debug)]
enum Restore {
    /// At another address, while the original works.
    Beside,
    /// At another address, after the original has worked.
    Elsewhere,
    /// At the address of the original, which has just been killed.
    InPlace,
    /// An hour later by its wall clock, after the original has closed its session.
    Later,
}

const RESTORES: [Restore; 4] = [Restore::Beside, Restore::Elsewhere, Restore::InPlace, Restore::Later];

pub(super) async fn run(mut worker: Worker) {
    let mut round = 0;
    while !worker.is_over() {
        let Some(machine) = (worker.machine)() else {
            return worker.recorder.contradiction("only a simulation can clone a client".to_owned());
        };
        round += 1;
        let key = worker.recorder.key(&format!("clone/{round}"));
        let twins = Twins::start(machine, &worker.random.fork());
        clone_once(&mut worker, &twins, &key).await;
        worker.rest().await;
    }
}

async fn clone_once(worker: &mut Worker, twins: &Twins, key: &str) {
    // With one endpoint, a copy cannot avoid the connection that it shares.
    let (node, model) = worker.any_node();
    let client = |twin: &Twin| {
        let (runtime, peer) = twin.start();
        let client = Client::builder(runtime, peer).endpoints(model.endpoints().to_vec());
        client.timeout(model.timeout()).follow_leader(node.is_none()).build()
    };
    let original = client(&twins.original);
    let copy = client(&twins.copy);

    let session = async |client: &Client| client.begin().await.map(|write| write.token().session);
    let (Ok(session), Ok(_)) = join(session(&original), session(&copy)).await else { return };
    let Worker { recorder, random, .. } = worker;
    recorder.clock().sleep(Duration::from_millis(random.below(IDLE_MS_MAX))).await;
    if !twins.split(random.fork()) {
        return;
    }

    let restore = RESTORES[random.below(RESTORES.len() as u64) as usize];
    let event = recorder.begin_event("clone".to_owned(), format!("{restore:?}"));
    recorder.observe(|observed| observed.shared_sessions.push(session));
    let original_works = work(recorder, &original, key, random.fork());
    let copy_works = work(recorder, &copy, key, random.fork());
    match restore {
        Restore::Beside => {
            twins.copy.set_route(Route::Socket(1));
            join(original_works, copy_works).await;
        }
        Restore::Elsewhere => {
            original_works.await;
            twins.copy.set_route(Route::Socket(1));
            copy_works.await;
        }
        Restore::InPlace => {
            original_works.await;
            twins.original.set_route(Route::Off);
            twins.copy.set_route(Route::Socket(0));
            copy_works.await;
        }
        Restore::Later => {
            original_works.await;
            original.close(original.timeout()).await;
            twins.copy.advance_wall_clock(3_600_000);
            twins.copy.set_route(Route::Socket(1));
            copy_works.await;
        }
    }
    recorder.end_event(event);
    recorder.get(&worker.other, recorder.process(), None, key).await;
}

/// Makes a few requests.
async fn work(recorder: &Recorder, client: &Client, key: &str, mut random: SeededRandom) {
    for _ in 0..COUNTS[random.below(COUNTS.len() as u64) as usize] {
        let process = recorder.process();
        let change = match random.below(4) {
            0 => {
                recorder.get(client, process, None, key).await;
                continue;
            }
            // Both copies send the same bytes, and only one may succeed.
            1 => KeyWrite::Cas(None, "taken".into()),
            2 => KeyWrite::Put(format!("{process}").into()),
            // Requests of one size in several packets, whose parts must not be mixed.
            _ => KeyWrite::Put(format!("{process:08}").repeat(500).into()),
        };
        recorder.write(client, process, key, change).await;
    }
}

/// Numbers of requests of a copy. After one, the nodes still have its answer, and after many, not even its call number.
const COUNTS: [u64; 5] = [1, 1, 2, 3, 20];
/// Maximum time between the last request and the snapshot. Acknowledgements are pending in the first half.
const IDLE_MS_MAX: u64 = 200;
