//! A replicated counter on three nodes. A fourth one joins, and the first one leaves.
//!
//! ```text
//! cargo run -p raft-node --example counter
//! ```

use std::error::Error;
use std::net::UdpSocket;

use raft_node::typed::{Machine, Outcome, Replica, TableError, TableMut};
use raft_node::{Host, MemberChange};
use rpc_core::security::Security;

struct Counter;

impl Machine for Counter {
    type Command = u64;
    type Output = u64;
    type Value = u64;

    fn apply(&self, table: &mut TableMut<'_, u64>, amount: u64) -> Result<u64, TableError> {
        let sum = table.get("sum")?.unwrap_or(0).saturating_add(amount);
        table.put("sum", &sum)?;
        Ok(sum)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let [one, two, three, four] = free_addresses()?;
    let peers = [(1, &one), (2, &two), (3, &three)];
    let open = |id: u64, address: &str| {
        Host::open(id, address, &peers, directory.path().join(id.to_string()), Security::insecure())
    };
    let mut nodes: Vec<Replica<Counter>> = Vec::new();
    for (id, address) in peers {
        nodes.push(Replica::start(Counter, open(id, address)?).await?);
    }
    println!("sum = {}", add(&nodes[0], 10).await?);

    let mut host = open(4, &four)?;
    host.config.joining = true;
    let new = Replica::start(Counter, host).await?;
    let id = nodes[1].change(MemberChange::Add { address: four }).await?;
    nodes[1].change(MemberChange::Remove { id: 1 }).await?;
    nodes[0].shutdown().await;
    println!("node {id} has joined, and node 1 has left: sum = {}", add(&new, 10).await?);

    let sum = nodes[2].read(|table| table.get("sum")).await?;
    if sum == Some(20) { Ok(()) } else { Err("something was counted twice, or not at all".into()) }
}

/// Adds `amount` exactly once, and returns the sum.
async fn add(node: &Replica<Counter>, amount: u64) -> Result<u64, Box<dyn Error>> {
    let mut outcome = node.write(&amount).await;
    loop {
        outcome = match outcome {
            Outcome::Committed(sum) => return Ok(sum),
            Outcome::NotCommitted(reason) => return Err(reason.into()),
            Outcome::Unknown(token) => node.resolve(token).await?,
        };
    }
}

fn free_addresses() -> std::io::Result<[String; 4]> {
    let bind = || UdpSocket::bind("127.0.0.1:0");
    let sockets = [bind()?, bind()?, bind()?, bind()?];
    let [one, two, three, four] =
        sockets.each_ref().map(|socket| socket.local_addr().map(|it| it.to_string()));
    Ok([one?, two?, three?, four?])
}
