//! A typed state machine, with commands for each way to go wrong.

use jepsen_sim::Cluster;
use raft_node::typed::{Machine, Outcome, Replica, TableError, TableMut};
use serde::{Deserialize, Serialize};

pub(crate) struct Numbers;

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Add(u64),
    Set(String, u64),
    AddAndPanic,
    AddAndAnswer {
        size: usize,
    },
    AddAndIgnoreError,
    Pad(bytes::Bytes),
    #[serde(skip_deserializing)]
    Unreadable,
}

impl Machine for Numbers {
    type Command = Command;
    type Output = String;
    type Value = u64;

    fn apply(&self, table: &mut TableMut<'_, u64>, command: Command) -> Result<String, TableError> {
        if let Command::Set(key, value) = command {
            return table.put(key, &value).map(|()| String::new());
        }
        let amount = if let Command::Add(amount) = command { amount } else { 1 };
        let sum = table.get("sum")?.unwrap_or(0) + amount;
        table.put("sum", &sum)?;
        match command {
            Command::AddAndPanic => panic!("on purpose"),
            Command::AddAndAnswer { size } => return Ok("a".repeat(size)),
            Command::AddAndIgnoreError => _ = table.put([0; 5_000], &0),
            _ => {}
        }
        Ok(sum.to_string())
    }
}

pub(crate) type Numbered = Cluster<Replica<Numbers>>;

pub(crate) fn start(seed: u64, count: u64) -> Numbered {
    Cluster::start(seed, count, |host| Replica::start(Numbers, host))
}

pub(crate) fn write(cluster: &Numbered, id: u64, command: Command) -> Outcome<String> {
    cluster.on(id, async move |node| node.write(&command).await)
}

pub(crate) fn sum(cluster: &Numbered, id: u64) -> u64 {
    cluster.on(id, async |node| node.read(|table| table.get("sum")).await).expect("a quorum").unwrap_or(0)
}
