//! Measures the commands per second of a counter on three processes, with 64 callers in a fourth. To compare it with the
//! store, run `kv-client bench --clients 64` against `kv-server dev`.
//!
//! ```text
//! cargo run --release -p raft-node --example counter_rate
//! ```

use std::error::Error;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{env, io, thread};

use futures_util::future::try_join_all;
use raft_node::Host;
use raft_node::typed::{Machine, Outcome, Replica, TableError, TableMut};
use rpc_core::driver::system;
use rpc_core::peer::Peer;
use rpc_core::rpc::{Ctx, Never};
use rpc_core::security::Security;

const PEERS: [(u64, &str); 3] = [(1, "127.0.0.1:7411"), (2, "127.0.0.1:7412"), (3, "127.0.0.1:7413")];
const CALLER_COUNT: usize = 64;
const TIME: Duration = Duration::from_secs(10);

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

#[rpc_core::service]
trait Count {
    async fn add(&self, ctx: Ctx, amount: u64) -> Result<Outcome<u64>, Never>;
    async fn leader(&self, ctx: Ctx) -> Result<Option<String>, Never>;
}

impl Count for Replica<Counter> {
    async fn add(&self, _: Ctx, amount: u64) -> Result<Outcome<u64>, Never> {
        Ok(self.write(&amount).await)
    }

    async fn leader(&self, _: Ctx) -> Result<Option<String>, Never> {
        Ok(self.node().status().leader.map(|leader| leader.address))
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    if let [index, directory] = &env::args().skip(1).collect::<Vec<String>>()[..] {
        return serve(index.parse()?, directory.as_ref()).await;
    }
    // The current directory is more likely to be on a disk than the temporary one.
    let directory = tempfile::tempdir_in(".")?;
    let start = |index: usize| {
        let mut node = Command::new(env::current_exe()?);
        node.arg(index.to_string())
            .arg(directory.path().join(index.to_string()))
            .stdin(Stdio::piped())
            .spawn()
    };
    let nodes: Vec<Child> = (0..PEERS.len()).map(start).collect::<io::Result<_>>()?;
    let measured = measure().await;
    for mut node in nodes {
        node.wait()?;
    }
    measured
}

/// Runs one node until its input ends.
async fn serve(index: usize, directory: &Path) -> Result<(), Box<dyn Error>> {
    let (id, address) = *PEERS.get(index).ok_or("no such node")?;
    let node =
        Replica::start(Counter, Host::open(id, address, &PEERS, directory, Security::insecure())?).await?;
    node.peer().services().merge(count_services(Arc::new(node.clone())))?;
    let (ended, end) = tokio::sync::oneshot::channel();
    thread::Builder::new().spawn(|| ended.send(io::read_to_string(io::stdin())))?;
    end.await??;
    Ok(())
}

async fn measure() -> Result<(), Box<dyn Error>> {
    let runtime = system::runtime(tokio::runtime::Handle::current());
    let first = CountClient::new(Peer::connect(PEERS[0].1, Security::insecure()).await?);
    // A command waits for the first election.
    if first.add(0).await? != Outcome::Committed(0) {
        return Err("the nodes have not started".into());
    }
    let leader = first.leader().await?.ok_or("there is no leader")?;
    let counter = CountClient::new(Peer::connect(leader, Security::insecure()).await?);

    let end = runtime.now() + TIME;
    let call = async |_| -> Result<u64, Box<dyn Error>> {
        let mut count: u64 = 0;
        while runtime.now() < end {
            match counter.add(1).await? {
                Outcome::Committed(_) => count += 1,
                other => return Err(format!("{other:?}").into()),
            }
        }
        Ok(count)
    };
    let count: u64 = try_join_all((0..CALLER_COUNT).map(call)).await?.into_iter().sum();
    if counter.add(0).await? != Outcome::Committed(count) {
        return Err("something was counted twice, or not at all".into());
    }
    println!("{} commands a second", count / TIME.as_secs());
    Ok(())
}
