//! Two versions of a typed state machine in one cluster.

use std::assert_matches;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use jepsen_sim::Cluster;
use raft_node::typed::{Machine, Outcome, Replica, TableError, TableMut};
use raft_node::{Host, MemberChange};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
enum Old {
    #[default]
    Plain,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
enum New {
    Plain,
    #[default]
    Novel,
}

/// Stores each command, and answers with the default of its type.
struct Keeper<T>(PhantomData<fn() -> T>);

impl<T: Default + Serialize + DeserializeOwned + 'static> Machine for Keeper<T> {
    type Command = T;
    type Output = T;
    type Value = T;

    fn apply(&self, table: &mut TableMut<'_, T>, command: T) -> Result<T, TableError> {
        table.put("last", &command)?;
        Ok(T::default())
    }
}

#[derive(Clone)]
enum Version {
    Old(Replica<Keeper<Old>>),
    New(Replica<Keeper<New>>),
}

impl Version {
    fn old(self) -> Replica<Keeper<Old>> {
        let Self::Old(node) = self else { panic!("the node is new") };
        node
    }

    fn upgraded(self) -> Replica<Keeper<New>> {
        let Self::New(node) = self else { panic!("the node is old") };
        node
    }
}

/// Node 1 is new and leads. The others are old until they restart after the returned flag is set.
fn mixed() -> (Cluster<Version>, Arc<AtomicBool>) {
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_upgraded);
    let cluster = Cluster::start(1, 3, move |host: Host| {
        let is_new = host.config.id == 1 || flag.load(Ordering::Relaxed);
        async move {
            match is_new {
                true => Replica::start(Keeper(PhantomData), host).await.map(Version::New),
                false => Replica::start(Keeper(PhantomData), host).await.map(Version::Old),
            }
        }
    });
    cluster.on(1, async |node| {
        let node = node.upgraded();
        node.read(|_| Ok(())).await.expect("a quorum");
        node.change(MemberChange::Lead { id: Some(1) }).await.expect("it can lead");
    });
    (cluster, is_upgraded)
}

#[test]
fn old_nodes_stop_at_a_new_command_and_apply_it_after_their_upgrade() {
    let (mut cluster, is_upgraded) = mixed();
    let outcome = cluster.on(1, async |node| node.upgraded().write(&New::Novel).await);
    assert_eq!(outcome, Outcome::Committed(New::Novel));
    is_upgraded.store(true, Ordering::Relaxed);
    for id in [2, 3] {
        let reason = cluster.on(id, async |node| node.old().node().stopped().await);
        assert!(
            reason.failure().unwrap().contains("cannot read a command that another version"),
            "{reason:?}"
        );
        cluster.crash(id);
    }
    cluster.heal();
    let found = cluster.on(3, async |node| node.upgraded().read(|table| table.get("last")).await);
    assert_eq!(found.unwrap(), Some(New::Novel));
}

#[test]
fn an_output_that_the_writer_cannot_read_stays_resolvable() {
    let (cluster, _) = mixed();
    let write = || cluster.on(2, async |node| node.old().write(&Old::Plain).await);
    let Outcome::Unknown(token) = write() else { panic!("an old node has read a new output") };
    assert_matches!(write(), Outcome::Unknown(_));
    let resolved = cluster.on(1, async move |node| node.upgraded().resolve(token).await);
    assert_eq!(resolved, Ok(Outcome::Committed(New::Novel)));
}
