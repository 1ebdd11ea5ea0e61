//! Writes two keys together and reads them together: both must always have the same value.

use super::released::Requests;
use super::{KeyWrite, Worker};

pub(super) async fn run(mut worker: Worker) {
    let mut round = 0u64;
    // Last value read from both keys: a cas that expects it can succeed.
    let mut seen = None;
    let name = worker.recorder.process();
    while !worker.is_over() {
        round += 1;
        let requests = Requests::of_round(round);
        let pair = worker.key("pair/", 1, 0);
        let keys = ["left", "right"].map(|side| format!("{pair}/{side}"));
        match worker.random.below(4) {
            0 | 1 => {
                let returned = worker.recorder.range(&worker.client, requests, None, &keys, 2).await;
                if let [left, right] = &returned[..] {
                    if left != right {
                        worker
                            .recorder
                            .contradiction(format!("{keys:?} hold {left:?} and {right:?} at once"));
                    }
                    seen = left.clone();
                }
            }
            choice => {
                let value = format!("{name}.{round}").into();
                let change =
                    if choice == 2 { KeyWrite::Put(value) } else { KeyWrite::Cas(seen.clone(), value) };
                worker.recorder.write_all(&worker.client, requests, &keys, &change).await;
            }
        }
        worker.rest().await;
    }
}
