//! Peers that store files in chunks. docs/guides/own-service.md builds this step by step.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kv_client::api::{Operation, Transaction};
use kv_client::flows::{self, Aborted, BallotsClient, Decision, Flow, FlowOutcome, Flows, Kind, Party};
use kv_client::{Client, TTL_DEFAULT};
use kv_server::server::Server;
use parking_lot::Mutex;
use raft_node::{Blobs, Host};
use rpc_core::crdt::OrSet;
use rpc_core::gossip::{Config, Gossip, NodeId, Shared};
use rpc_core::rpc::{Ctx, Never, codec};
use rpc_core::{gather, peer::Peer, runtime::Runtime};

/// Id of an upload, and the three peers that have its chunks. Peer `i` has the chunks `i` and `i + 1`.
type Manifest = (u64, Vec<SocketAddr>);
type Put = (String, Manifest);

const PUT: Kind<Put, (), Aborted> = Kind::new("put/1");

#[derive(Clone)]
pub(crate) struct FileStore {
    pub(crate) server: Server,
    pub(crate) tags: Shared<OrSet<String>>,
    runtime: Runtime,
    pub(crate) gossip: Gossip,
    client: Client,
    flows: Flows,
    uploads: Arc<Mutex<BTreeMap<u64, Bytes>>>,
}

impl FileStore {
    pub(crate) async fn start(host: Host) -> Result<Self> {
        let runtime = host.runtime.clone();
        let blobs = host.blobs.clone();
        let gossip = Gossip::new(runtime.clone(), NodeId(host.config.id), Config::default());
        let seeds: Vec<SocketAddr> = host.config.members.iter().flat_map(|(_, it)| it.parse()).collect();
        let address: SocketAddr = host.config.address().parse()?;
        let server = Server::start_on(host, |_| {}).await?;
        gossip.start(server.peer(), address.into(), seeds)?;
        let tags = gossip.share("tags", blobs.clone()).await?;

        let client = server.client();
        let holder = Holder(blobs);
        server.serve(chunks_services(Arc::new(holder.clone())))?;
        server.serve(flows::serve_ballots(&client, address.to_string(), TTL_DEFAULT, holder).await?)?;
        let uploads: Arc<Mutex<BTreeMap<u64, Bytes>>> = Arc::default();
        let (peer, kv, own) = (server.peer().clone(), client.clone(), uploads.clone());
        let flows = Flows::new(&client).serve(PUT, move |flow, put: Put| {
            let data = own.lock().remove(&put.1.0);
            place(flow, peer.clone(), kv.clone(), put, data)
        });
        Ok(Self { server, tags, runtime, gossip, client, flows, uploads })
    }

    /// Returns whether the file is stored. After an error, that is unknown.
    pub(crate) async fn put(&self, name: &str, data: Bytes) -> Result<bool> {
        ensure!(data.len() <= 10 << 20, "a file has at most 10 MiB");
        let peers: Vec<SocketAddr> = self.gossip.known().values().map(|it| it.addresses[0]).collect();
        let ping = |peer: &SocketAddr| self.server.peer().remote(*peer).call::<_, (), Never>("rpc.ping", &());
        let Ok(fastest) = gather::quorum(3, peers.iter().map(ping)).await else { return Ok(false) };
        let id = self.runtime.random_u64();
        let manifest = (id, fastest.values().take(3).map(|(index, ())| peers[index]).collect());

        self.uploads.lock().insert(id, data);
        let outcome = self.flows.run(PUT, format!("put-{id}"), (name.to_owned(), manifest)).await;
        self.uploads.lock().remove(&id);
        match outcome? {
            FlowOutcome::Done(()) => Ok(true),
            FlowOutcome::Undone(_) => Ok(false),
            FlowOutcome::Stuck(reason) => bail!("{reason}"),
        }
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let Some(found) = self.client.get(format!("files/{name}")).await?.value else { return Ok(None) };
        let (id, holders): Manifest = codec::decode(&found.value)?;
        let holder = |index: usize| ChunksClient::new(self.server.peer().remote(holders[index % 3]));
        let fetch = |chunk: usize| gather::any([chunk, chunk + 2].map(|at| holder(at).fetch(id, chunk)));
        let chunks = gather::quorum(3, (0..3).map(fetch)).await.ok().context("a chunk is out of reach")?;
        Ok(Some(chunks.values().map(|(_, (_, chunk))| &chunk[..]).collect::<Vec<_>>().concat().into()))
    }
}

/// Places all chunks or none, and then names the file. A peer that takes over from a dead one has no `data`.
async fn place(flow: Flow, peer: Peer, kv: Client, put: Put, data: Option<Bytes>) -> Result<(), Aborted> {
    let (name, manifest) = put;
    let chunk = |data: &Bytes, i: usize| (i, data.slice(data.len() * i / 3..data.len() * (i + 1) / 3));
    let party = |(i, holder): (usize, &SocketAddr)| {
        let part = data.as_ref().map(|data| (manifest.0, [chunk(data, i), chunk(data, (i + 1) % 3)]));
        Party::new(holder.to_string(), &BallotsClient::new(peer.remote(*holder)), &part)
    };
    flow.commit("place", &manifest.1.iter().enumerate().map(party).collect::<Vec<_>>()).await?;

    let value = codec::encode(&manifest).expect("numbers and addresses can be encoded");
    let entry = Transaction::default().then(Operation::put(format!("files/{name}"), value));
    let receipts = flows::Receipts::new(&kv, "receipts");
    flow.step("name", |once| receipts.attempt(once, async || Ok((entry.clone(), ())))).await
}

#[rpc_core::service(name = "chunks")]
trait Chunks {
    #[rpc(idempotent)]
    async fn fetch(&self, ctx: Ctx, id: u64, chunk: usize) -> Result<Bytes, String>;
}

/// The chunks on the disk of one peer.
#[derive(Clone)]
struct Holder(Blobs);

impl Chunks for Holder {
    async fn fetch(&self, _: Ctx, id: u64, chunk: usize) -> Result<Bytes, String> {
        self.0.load(&format!("{id}-{chunk}")).await.map_err(text)?.ok_or_else(|| text("no such chunk"))
    }
}

impl flows::Resource for Holder {
    async fn prepare(&self, ballot: &str, part: Bytes) -> Result<(), String> {
        if part == codec::NULL_ITEM {
            return Err(text("the peer that had the file is gone"));
        }
        self.0.save(ballot, part).await.map_err(text)
    }

    async fn conclude(&self, ballot: &str, decision: Decision) -> Result<(), String> {
        if let (Decision::Commit, Some(part)) = (decision, self.0.load(ballot).await.map_err(text)?) {
            let (id, chunks): (u64, [(usize, Bytes); 2]) = codec::decode(&part).map_err(text)?;
            for (chunk, bytes) in chunks {
                self.0.save(&format!("{id}-{chunk}"), bytes).await.map_err(text)?;
            }
        }
        self.0.remove(ballot).await.map_err(text)
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
