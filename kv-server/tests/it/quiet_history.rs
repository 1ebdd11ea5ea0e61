//! Watches from the current revision, after that has left the history of a quiet store.

use kv_client::api::{Change, KeyRange, KvError, Operation, Transaction};
use kv_server_node::types::watch::{Selection, Update, Watch};
use kv_server_node::types::{Error, RequestContext};
use raft_node::machine::HistoryLimits;

use crate::support::cluster::{ALL, Cluster, DEADLINE, on_cluster};
use crate::support::state::{commit, put, ready};

/// Waits until `revision` is too old for the history of every node.
async fn age(cluster: &Cluster, revision: u64) {
    for node in ALL {
        cluster
            .server(node)
            .node()
            .limit_history(HistoryLimits { age_ms_max: 2_000, ..HistoryLimits::DEFAULT });
    }
    let is_gone = |node: &u64| cluster.server(*node).node().look(|rows, _| rows.span().oldest) == revision;
    cluster.eventually("an empty history", async || ALL.iter().all(is_gone).then_some(())).await;
}

/// Returns the first changes of a watch with previous values, as `key=value<previous`.
async fn watch(
    cluster: &Cluster,
    node: u64,
    keys: KeyRange,
    start: u64,
    count: usize,
) -> Result<Vec<String>, Error> {
    let mut stream = cluster.port(node).subscribe(RequestContext::internal(), None).await.unwrap();
    let selection = Selection { previous: true, ..Selection::default() };
    stream.add(0, Watch { keys, selection, start: Some(start) }).await?;
    let mut changes = Vec::new();
    while changes.len() < count {
        let update = cluster.clock.timeout(DEADLINE, stream.update()).await.unwrap();
        let Update::Changes { pages, .. } = update else { panic!("{update:?}") };
        for page in pages.iter() {
            changes.extend(stream.read(page).await.unwrap().into_iter().map(describe));
        }
    }
    Ok(changes)
}

fn describe(Change { key, item, previous, .. }: Change) -> String {
    let [value, previous] = [item, previous].map(|item| item.and_then(|it| it.value).unwrap_or_default());
    format!("{}={}<{}", key.escape_ascii(), value.escape_ascii(), previous.escape_ascii())
}

#[test]
fn a_watch_from_the_current_revision_has_its_puts_and_deletes_without_old_values() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        for name in ["gone/1", "gone/2", "set", "untouched"] {
            put(&client, name, "old").await;
        }
        let transaction = Transaction::default()
            .then(Operation::put("set", "new"))
            .then(Operation::Delete { keys: KeyRange::of_prefix("gone/") });
        let revision = commit(&client, transaction).await.revision;
        age(&cluster, revision).await;

        cluster.crash(1);
        cluster.start(1).await;
        put(&client, "set", "later").await;
        for node in ALL {
            cluster.get(node, "set").await;
            let all = watch(&cluster, node, KeyRange::default(), revision, 4).await;
            assert_eq!(all.unwrap(), ["set=new<", "gone/1=<", "gone/2=<", "set=later<new"]);
            let one = watch(&cluster, node, KeyRange::of_key("gone/1"), revision, 1).await;
            assert_eq!(one.unwrap(), ["gone/1=<"]);
            let earlier = watch(&cluster, node, KeyRange::default(), revision - 1, 1).await;
            assert_eq!(earlier, Err(KvError::Compacted { after: revision }.into()));
        }
    });
}
