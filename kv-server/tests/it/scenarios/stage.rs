//! Three nodes and a client, and the commands of a script. At the start, node 1 leads and the client has its sessions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{Expect, KvClient, MemberChange, WriteOp, WriteRequest};
use kv_client::{Client, Outcome, Token};
use kv_server::server::{Server, ServerConfig};
use raft_node::NodeConfig;
use raft_node::config::LogRetention;
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::resolver::Literal;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::peer::Peer;
use rpc_core::security::Security;
use rpc_core::sim::World;

use super::messages;
use super::tap::{CLIENT, Kind, Link, Party, Tap, Transcript, address};

const NODES: [Party; 3] = [1, 2, 3];
/// Time after a block of commands, in which the followers learn what is committed.
const SETTLE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Stage {
    world: World,
    transcript: Arc<Mutex<Transcript>>,
    disks: BTreeMap<Party, SimDisk>,
    servers: BTreeMap<Party, Server>,
    /// Clients by the only node that they may ask. The one under `None` may ask all.
    clients: BTreeMap<Option<Party>, Client>,
    /// Token of the last write whose outcome was unknown.
    token: Option<Token>,
}

impl Stage {
    pub(super) fn start() -> Self {
        let world = World::new(1);
        world.set_default_link(LinkPolicy { delay_min_us: 500, delay_max_us: 500, ..LinkPolicy::default() });
        let sync_time = Duration::from_millis(1);
        let options = SimDiskOptions { sync_time_min: sync_time, sync_time_max: sync_time };
        let disks = NODES.map(|node| (node, SimDisk::new(world.fork_random(), options))).into();
        let mut stage = Self {
            world,
            transcript: Arc::default(),
            disks,
            servers: BTreeMap::new(),
            clients: BTreeMap::new(),
            token: None,
        };
        stage.transcript().is_quiet = true;
        stage.note_events();
        for node in NODES {
            stage.start_node(node);
        }
        stage.connect();
        stage.pass(SETTLE);
        stage.transcript().is_quiet = false;
        stage
    }

    pub(super) fn perform(&mut self, command: &str) {
        let (command, via) = match command.split_once(" via ") {
            Some((command, node)) => (command, Some(party(node))),
            None => (command, None),
        };
        let client = self.clients[&via].clone();
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["put", key, value] => self.write(client, WriteOp::Put { key: bytes(key), value: bytes(value) }),
            ["cas", key, old, new] => {
                let expect = Expect::Value(bytes(old));
                self.write(client, WriteOp::Cas { key: bytes(key), expect, value: bytes(new) });
            }
            ["get", key] => {
                let key = bytes(key);
                let reply = self.world.run(async move { client.get(key).await });
                self.tell(&reply.map_or_else(|refusal| refusal.to_string(), |it| messages::found(&it)));
            }
            ["resolve"] => {
                let token = self.token.expect("no outcome is unknown");
                self.tell(&messages::resolved(
                    self.world.run(async move { client.resolve(&token).await }).unwrap(),
                ));
            }
            ["resend", "put", key, value] => {
                let Token { cluster, session, sequence, .. } = self.token.expect("no outcome is unknown");
                let op = WriteOp::Put { key: bytes(key), value: bytes(value) };
                let request = WriteRequest { cluster, session, sequence, floor: 1, op };
                let node: KvClient = client.service(address(via.expect("a node")));
                self.world.run(async move { node.write(request).await }).unwrap();
            }
            ["quietly", "put", count, "keys"] => self.fill(client, count.parse().unwrap()),
            ["drop", "next", "request", link] => self.drop_next(Kind::Request, link),
            ["drop", "next", "response", link] => self.drop_next(Kind::Response, link),
            ["cut", link] => self.transcript().cut.extend([self::link(link)]),
            ["isolate", node] => {
                let node = party(node);
                let both_ways = |other| [Link { from: node, to: other }, Link { from: other, to: node }];
                self.transcript().cut.extend(NODES.into_iter().flat_map(both_ways));
            }
            ["heal"] => self.transcript().cut.clear(),
            ["crash", node] => self.crash(party(node)),
            ["start", node] => self.start_node(party(node)),
            ["wait", seconds, "s"] => self.pass(Duration::from_secs(seconds.parse().unwrap())),
            _ => panic!("`{command}` is not among the commands in tests/scenarios/README.md"),
        }
    }

    /// Returns the lines since the last call.
    pub(super) fn take_output(&self) -> String {
        self.pass(SETTLE);
        self.transcript().lines.drain(..).map(|line| line + "\n").collect()
    }

    fn write(&mut self, client: Client, op: WriteOp) {
        match self.world.run(async move { client.write(op).await }) {
            Outcome::Committed { revision, .. } => self.tell(&format!("committed at revision {revision}")),
            Outcome::NotCommitted(reason) => self.tell(&format!("not committed: {reason}")),
            Outcome::Unknown(token) => {
                self.token = Some(token);
                self.tell("unknown, with a token");
            }
        }
    }

    fn fill(&self, client: Client, count: u32) {
        self.transcript().is_quiet = true;
        self.world.run(async move {
            for number in 0..count {
                client.put(format!("key{number}"), "x").await.committed().unwrap();
            }
        });
        self.pass(Duration::from_secs(2));
        self.transcript().is_quiet = false;
    }

    fn start_node(&mut self, node: Party) {
        self.transcript().down.remove(&node);
        let runtime = self.world.start(node);
        let members = NODES.map(|id| (id, address(id).to_string())).to_vec();
        let mut config = ServerConfig::new(NodeConfig::new(node, members), Security::insecure());
        // A few dozen writes then make a leader save its state and purge its log.
        config.node.log = LogRetention { entries: 10, entries_max: 20, ..config.node.log };
        config.node.engine.unsaved_size_max = 1_000;
        let disk = self.disks[&node].open(&runtime);
        let starting = Server::start(runtime.clone(), disk, self.socket(node), config, Arc::new(Literal));
        self.servers.insert(node, self.world.run(runtime.spawn("start", starting)).unwrap().unwrap());
    }

    fn crash(&mut self, node: Party) {
        self.world.crash(node);
        self.disks[&node].crash();
        self.servers.remove(&node);
        self.transcript().down.insert(node);
    }

    /// Creates the clients with their sessions, and makes node 1 the leader.
    fn connect(&mut self) {
        let runtime = self.world.observer();
        let peer = Peer::builder(runtime.clone()).start_insecure(self.socket(CLIENT)).unwrap();
        for via in [None, Some(1), Some(2), Some(3)] {
            let nodes = NODES.into_iter().filter(|node| via.is_none_or(|via| via == *node));
            let builder = Client::builder(runtime.clone(), peer.clone()).follow_leader(via.is_none());
            let client = builder.endpoints(nodes.map(|node| address(node).into())).build();
            self.clients.insert(via, client.with_timeout(TIMEOUT));
            self.world.run(async move {
                if via.is_none() {
                    client.member_change(MemberChange::Lead { id: Some(1) }).await.unwrap();
                }
                client.begin().await.unwrap();
            });
        }
    }

    /// Adds the nodes' own events from the trace of the simulator to the transcript.
    fn note_events(&self) {
        let transcript = Arc::clone(&self.transcript);
        self.world.print_trace(move |line| {
            let Some((node, event)) = line.split_once(" node ").and_then(|(_, rest)| rest.split_once(": "))
            else {
                return;
            };
            if let Some(index) = event.strip_prefix("applied ") {
                transcript.lock().unwrap().note(node, &format!("has applied entry {index}"));
            } else if event.starts_with("Leader vote ") {
                transcript.lock().unwrap().note(node, "is the leader");
            }
        });
    }

    fn drop_next(&self, kind: Kind, link: &str) {
        self.transcript().drop_next.insert((kind, self::link(link)));
    }

    /// Notes what the client returns to its program.
    fn tell(&self, outcome: &str) {
        let line = format!("{:<13}{outcome}", "result");
        self.transcript().lines.push(line);
    }

    fn pass(&self, time: Duration) {
        let runtime = self.world.observer();
        self.world.run(async move { runtime.sleep(time).await });
    }

    fn socket(&self, party: Party) -> Tap {
        Tap { socket: self.world.bind(party, address(party)), transcript: Arc::clone(&self.transcript) }
    }

    fn transcript(&self) -> MutexGuard<'_, Transcript> {
        self.transcript.lock().unwrap()
    }
}

fn party(name: &str) -> Party {
    if name == "client" { CLIENT } else { name.parse().unwrap() }
}

fn link(text: &str) -> Link {
    let (from, to) = text.split_once("->").expect("a link, as in 1->2");
    Link { from: party(from), to: party(to) }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
