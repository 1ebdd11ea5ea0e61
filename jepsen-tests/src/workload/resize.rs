//! A reader and a writer at each node. They stay there while it is removed from the cluster, and never get an old value.

use std::time::Duration;

use futures_util::future::{join, join_all};

use super::{KeyWrite, Worker};

pub(super) async fn run(mut worker: Worker) {
    let mut clients = Vec::new();
    for (node, client) in worker.nodes.clone() {
        let reader = Worker { pause: READ_PAUSE, ..worker.with_client(client.with_timeout(READ_TIMEOUT)) };
        let writer = worker.with_client(client);
        clients.push(join(read(reader, node), write(writer)));
    }
    join_all(clients).await;
}

async fn read(mut worker: Worker, node: u64) {
    let process = worker.recorder.process();
    while !worker.is_over() {
        worker.recorder.get(&worker.client, process, Some(node), &worker.key(KEY, 1, 0)).await;
        worker.rest().await;
    }
}

async fn write(mut worker: Worker) {
    while !worker.is_over() {
        let process = worker.recorder.process();
        let change = KeyWrite::Put(process.to_string().into());
        worker.recorder.write(&worker.client, process, &worker.key(KEY, 1, 0), change).await;
        worker.rest().await;
    }
}

const KEY: &str = "resize/";
/// A removed leader keeps its role for only 150 ms, and a read must arrive in that time.
const READ_PAUSE: Duration = Duration::from_millis(60);
const READ_TIMEOUT: Duration = Duration::from_millis(100);
