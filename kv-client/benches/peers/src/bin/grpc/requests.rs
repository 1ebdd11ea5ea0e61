//! Clients that put, get, and renew as the nodes of Kubernetes do.

use anyhow::{Context, Result, ensure};
use prost::bytes::Bytes;

use crate::connection::Connection;
use crate::keys::{key, value};
use crate::load::Client;
use crate::message::{
    Compare, Done, Operation, PutRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};

/// Prefix of the objects that are put and read.
pub const OBJECTS: &str = "/registry/things/";
/// Prefix of the objects that heartbeats renew.
pub const LEASES: &str = "/registry/leases/";
/// Size of an object in bytes.
pub const OBJECT_SIZE: usize = 256;
/// Size of a heartbeat's object in bytes.
pub const LEASE_SIZE: usize = 400;

/// Client that puts objects.
pub struct Putter {
    pub connection: Connection,
    pub keys: Walk,
}

impl Client for Putter {
    async fn ask(&mut self) -> Result<()> {
        let index = self.keys.next();
        let put = PutRequest { key: key(OBJECTS, index), value: value(index, OBJECT_SIZE) };
        let _: Done = self.connection.ask("/etcdserverpb.KV/Put", &put).await?;
        Ok(())
    }
}

/// Client that reads objects, each with a round to a quorum.
pub struct Getter {
    pub connection: Connection,
    pub keys: Walk,
}

impl Client for Getter {
    async fn ask(&mut self) -> Result<()> {
        let index = self.keys.next();
        let request = RangeRequest { key: key(OBJECTS, index), ..RangeRequest::default() };
        let answer: RangeResponse = self.connection.ask("/etcdserverpb.KV/Range", &request).await?;
        let found = answer.kvs.first().context("the key is not there")?;
        ensure!(found.value == value(index, OBJECT_SIZE), "a get returned another value");
        Ok(())
    }
}

/// Client that renews the objects of some nodes of Kubernetes, one after the other. No other client does.
pub struct Heart {
    connection: Connection,
    /// Keys with the revisions of their last writes.
    nodes: Vec<(Bytes, i64)>,
    next: usize,
}

impl Heart {
    /// Creates the objects with these numbers.
    pub async fn new(connection: Connection, numbers: impl Iterator<Item = u64>) -> Result<Self> {
        let mut heart = Self { connection, nodes: numbers.map(|it| (key(LEASES, it), 0)).collect(), next: 0 };
        for _ in 0..heart.nodes.len() {
            heart.ask().await?;
        }
        Ok(heart)
    }
}

impl Client for Heart {
    async fn ask(&mut self) -> Result<()> {
        let (key, revision) = &mut self.nodes[self.next];
        let put = PutRequest { key: key.clone(), value: value(self.next as u64, LEASE_SIZE) };
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        // 2: the revision of the last write.
        let compare = Compare { result: 0, target: 2, key: key.clone(), mod_revision: Some(*revision) };
        let request = TxnRequest {
            compare: vec![compare],
            success: vec![Operation { put: Some(put), ..Operation::default() }],
            failure: vec![Operation { range: Some(get), ..Operation::default() }],
        };
        let answer: TxnResponse = self.connection.ask("/etcdserverpb.KV/Txn", &request).await?;
        ensure!(answer.succeeded, "another client has changed the object of a node");
        *revision = answer.header.context("the answer has no header")?.revision;
        self.next = (self.next + 1) % self.nodes.len();
        Ok(())
    }
}

/// Numbers of objects without a pattern that a cache could use, the same in each run.
pub struct Walk {
    pub state: u64,
    /// Number of objects.
    pub count: u64,
}

impl Walk {
    fn next(&mut self) -> u64 {
        // Constants of Knuth's MMIX.
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) % self.count
    }
}
