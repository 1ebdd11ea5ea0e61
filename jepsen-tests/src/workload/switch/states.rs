//! Reads all keys at single nodes, and watches all keys. [`copies`](crate::checker::copies) compares the two.

use std::net::SocketAddr;
use std::time::Duration;

use kv_client::api::{
    Age, At, Consistency, KeyChange, KeyRange, KvClient, KvError, KvStandbyClient, PAGE_KEYS_MAX, ReadReply,
    ReadRequest, Wanted,
};
use kv_client::{Changes, Refusal};
use rpc_core::rpc::CallError;

use super::LARGE_PREFIX;
use crate::checker::copies::{State, Stretch};
use crate::checker::watching::Watched;
use crate::workload::Worker;

/// Reads present and earlier states at random nodes.
pub(super) async fn read(mut worker: Worker) {
    let mut newest: u64 = 0;
    while !worker.is_over() {
        worker.rest().await;
        let Some((node, client)) = worker.random.pick(&worker.nodes).cloned() else { return };
        let Some(address) = client.endpoints().first().and_then(|it| it.to_string().parse().ok()) else {
            return;
        };
        let status =
            client.service::<KvStandbyClient>(address).follow_status(false).timeout(STATUS_TIMEOUT).await;
        let Ok(status) = status else { continue };
        // A follower is read in every way.
        let is_follower = status.following.is_some();
        let earlier = At { cluster: None, revision: newest.saturating_sub(worker.random.below(LOOK_BACK)) };
        let mut requests = vec![
            request(Consistency::Stale),
            request(Consistency::Linearizable),
            ReadRequest { at: Some(earlier), ..request(Consistency::Stale) },
        ];
        worker.random.shuffle(&mut requests);
        requests.truncate(if is_follower { usize::MAX } else { 1 });
        for request in requests {
            let call = request.at.is_none().then(|| worker.recorder.now());
            let answer = client.service::<KvClient>(address).read(request).timeout(client.timeout()).once();
            if let Ok(reply) = answer.await {
                newest = newest.max(reply.revision);
                record(&worker, node, is_follower, call, reply);
            }
        }
    }
}

/// Reads a node of a follower a few times in quick succession. It must refuse, or answer with a whole state.
pub(crate) async fn read_during_copy(worker: &Worker, address: SocketAddr, node: u64) {
    let service: KvClient = worker.client.service(address);
    let mut last_revision = None;
    for _ in 0..READS_DURING_COPY {
        let call = worker.recorder.now();
        match service.read(request(Consistency::Stale)).timeout(STATUS_TIMEOUT).once().await {
            Ok(reply) if last_revision.replace(reply.revision) != Some(reply.revision) => {
                record(worker, node, true, Some(call), reply);
            }
            Err(CallError::Rpc(_)) => return,
            Ok(_) | Err(_) => {}
        }
        worker.recorder.clock().sleep(PAUSE_DURING_COPY).await;
    }
}

/// Watches all keys through `nodes`, and reads them again whenever changes are compacted.
pub(crate) async fn watch(mut worker: Worker, nodes: Vec<u64>) {
    while !worker.is_over() {
        let Ok((start, at)) = worker.client.read_all(small_keys(), Wanted::Values).await else {
            worker.rest().await;
            continue;
        };
        let mut changes = worker.client.follow(small_keys(), at, false);
        let after = at.revision;
        let mut stretch =
            Stretch { nodes: nodes.clone(), start, after, upto: after, changes: Vec::new(), compacted: None };
        follow(&mut worker, &mut changes, &mut stretch).await;
        stretch.upto = changes.at().revision;

        let plain = stretch.changes.iter().map(|change| KeyChange {
            key: change.key.clone(),
            value: change.item.as_ref().and_then(|item| item.value.clone()),
            revision: change.revision,
        });
        let keys = small_keys();
        let upto = stretch.upto;
        worker.recorder.watched(Watched { keys, after, upto, changes: plain.collect() });
        worker.recorder.observe(|observed| observed.copies.stretches.push(stretch));
    }
}

/// Collects changes until they are compacted, or the run is over and the watch has caught up.
async fn follow(worker: &mut Worker, changes: &mut Changes, stretch: &mut Stretch) {
    let clock = worker.recorder.clock().clone();
    let mut last_revision = None;
    let mut last_refusal = None;
    while last_revision.is_none_or(|last| changes.at().revision < last) {
        if clock.now() >= worker.end.time() + CATCH_UP_TIME_MAX {
            let at = changes.at().revision;
            let nodes = &stretch.nodes;
            return worker.recorder.contradiction(format!(
                "a watcher of the nodes {nodes:?} is stuck at revision {at} of {last_revision:?}: {last_refusal:?}"
            ));
        }
        if worker.is_over() && last_revision.is_none() {
            last_revision = worker.client.get("any").await.ok().map(|reply| reply.revision);
            continue;
        }
        match changes.poll().await {
            Ok(more) => stretch.changes.extend(more),
            Err(Refusal::Node(KvError::Compacted { .. })) => {
                stretch.compacted = Some(worker.recorder.now());
                return;
            }
            Err(refusal) => {
                last_refusal = Some(refusal);
                worker.rest().await;
            }
        }
    }
}

fn small_keys() -> KeyRange {
    KeyRange { to: Some(LARGE_PREFIX.into()), ..KeyRange::default() }
}

fn request(consistency: Consistency) -> ReadRequest {
    ReadRequest { keys: small_keys(), at: None, limit: PAGE_KEYS_MAX, what: Wanted::Values, consistency }
}

/// Records a state. `call` is the time of the request, if that was for the present state.
fn record(worker: &Worker, node: u64, is_follower: bool, call: Option<u64>, reply: ReadReply) {
    assert!(reply.next.is_none(), "all keys fit into one page");
    let fresh_since = match reply.age {
        Age::Linearizable => call,
        Age::AtMostMs(ms) => call.and_then(|call| call.checked_sub(ms.saturating_mul(1_000_000))),
        Age::Unbounded => None,
    };
    let state = State { node, is_follower, revision: reply.revision, fresh_since, items: reply.items };
    worker.recorder.clock().trace(|| format!("{state}"));
    worker.recorder.observe(|observed| observed.copies.states.push(state));
}

/// Maximum number of revisions by which an earlier state precedes the newest one.
const LOOK_BACK: u64 = 40;
const STATUS_TIMEOUT: Duration = Duration::from_millis(200);
const READS_DURING_COPY: u32 = 20;
const PAUSE_DURING_COPY: Duration = Duration::from_millis(2);
/// Time after the end of the faults in which a watcher must reach the last write.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(30);
