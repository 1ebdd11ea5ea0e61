//! Clients of the closed loops: callers of one kind of request, and the heartbeats of Kubernetes' nodes.

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use kv_bench::connection::Members;
use kv_bench::message::{
    Compare, GrantRequest, LeaseResponse, Operation, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RenewalRequest, TxnRequest, TxnResponse,
};
use prost::bytes::Bytes;

use crate::keys::{key, value};
use crate::load::Client;

/// Prefix of the objects that are put and read.
pub const OBJECTS: &str = "/registry/things/";
/// Prefix of the objects that heartbeats renew.
pub const LEASES: &str = "/registry/leases/";
/// Size of an object in bytes.
pub const OBJECT_SIZE: usize = 256;
/// Size of a heartbeat's object in bytes.
pub const LEASE_SIZE: usize = 400;
/// Number of objects that are put and read.
pub const OBJECT_COUNT: u64 = 100_000;
/// Time to live of a caller's lease, in seconds.
const TTL_S: i64 = 60;

/// Kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Request {
    Put,
    Get,
    SerializableGet,
    ReadTxn,
    PutPrevKv,
    Renewal,
}

impl Request {
    /// Returns its name in the table.
    pub fn title(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "linearizable get",
            Self::SerializableGet => "serializable get",
            Self::ReadTxn => "read-only transaction",
            Self::PutPrevKv => "put with prev_kv",
            Self::Renewal => "renewal of a lease",
        }
    }
}

/// Client that repeats one kind of request. The objects must exist.
pub struct Caller {
    members: Members,
    request: Request,
    keys: Walk,
    /// Lease that it renews, or 0 for other kinds of request.
    lease: i64,
}

impl Caller {
    /// Returns a caller whose keys follow from `seed`.
    pub async fn new(members: Members, request: Request, seed: u64) -> Result<Self> {
        let mut lease = 0;
        if request == Request::Renewal {
            let grant = GrantRequest { ttl: TTL_S };
            lease = members.ask::<LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", &grant).await?.id;
        }
        Ok(Self { members, request, keys: Walk { state: seed }, lease })
    }

    async fn put(&self, index: u64, prev_kv: bool) -> Result<()> {
        let put = PutRequest { key: key(OBJECTS, index), value: value(index, OBJECT_SIZE), prev_kv };
        let answer: PutResponse = self.members.ask("/etcdserverpb.KV/Put", &put).await?;
        let previous = answer.prev_kv.map(|previous| previous.value);
        ensure!(previous == prev_kv.then_some(put.value), "a put returned another previous value");
        Ok(())
    }

    async fn get(&self, index: u64, serializable: bool) -> Result<()> {
        let request = RangeRequest { key: key(OBJECTS, index), serializable, ..RangeRequest::default() };
        check_object(index, &self.members.ask("/etcdserverpb.KV/Range", &request).await?)
    }

    /// Reads an object if it exists.
    async fn read_txn(&self, index: u64) -> Result<()> {
        let key = key(OBJECTS, index);
        let exists = Compare { result: 1, target: 2, key: key.clone(), mod_revision: Some(0) };
        let get = Operation { range: Some(RangeRequest { key, ..RangeRequest::default() }), put: None };
        let request = TxnRequest { compare: vec![exists], success: vec![get], failure: Vec::new() };
        let answer: TxnResponse = self.members.ask("/etcdserverpb.KV/Txn", &request).await?;
        let range = answer.responses.first().and_then(|response| response.range.as_ref());
        check_object(index, range.context("a transaction did not read its key")?)
    }

    /// Renews the lease on a stream of its own, as `KeepAliveOnce` of etcd's client for Go does.
    async fn renew(&self) -> Result<()> {
        let request = RenewalRequest { id: self.lease };
        let answer: LeaseResponse = self.members.ask("/etcdserverpb.Lease/LeaseKeepAlive", &request).await?;
        ensure!(answer.ttl > 0, "a lease has ended");
        Ok(())
    }
}

impl Client for Caller {
    async fn ask(&mut self) -> Result<()> {
        let index = self.keys.next();
        match self.request {
            Request::Put => self.put(index, false).await,
            Request::Get => self.get(index, false).await,
            Request::SerializableGet => self.get(index, true).await,
            Request::ReadTxn => self.read_txn(index).await,
            Request::PutPrevKv => self.put(index, true).await,
            Request::Renewal => self.renew().await,
        }
    }
}

fn check_object(index: u64, answer: &RangeResponse) -> Result<()> {
    let found = answer.kvs.first().context("the key is not there")?;
    ensure!(found.value == value(index, OBJECT_SIZE), "a get returned another value");
    Ok(())
}

/// Client that renews the objects of some nodes of Kubernetes, one after the other. No other client does.
pub struct Heart {
    members: Members,
    /// Keys with the revisions of their last writes.
    nodes: Vec<(Bytes, i64)>,
    next: usize,
}

impl Heart {
    /// Creates the objects with these numbers.
    pub async fn new(members: Members, numbers: impl Iterator<Item = u64>) -> Result<Self> {
        let mut heart = Self { members, nodes: numbers.map(|it| (key(LEASES, it), 0)).collect(), next: 0 };
        for _ in 0..heart.nodes.len() {
            heart.ask().await?;
        }
        Ok(heart)
    }
}

impl Client for Heart {
    async fn ask(&mut self) -> Result<()> {
        let (key, revision) = &mut self.nodes[self.next];
        let put = PutRequest { key: key.clone(), value: value(self.next as u64, LEASE_SIZE), prev_kv: false };
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        // 2: the revision of the last write.
        let compare = Compare { result: 0, target: 2, key: key.clone(), mod_revision: Some(*revision) };
        let request = TxnRequest {
            compare: vec![compare],
            success: vec![Operation { put: Some(put), ..Operation::default() }],
            failure: vec![Operation { range: Some(get), ..Operation::default() }],
        };
        let answer: TxnResponse = self.members.ask("/etcdserverpb.KV/Txn", &request).await?;
        ensure!(answer.succeeded, "another client has changed the object of a node");
        *revision = answer.header.context("the answer has no header")?.revision;
        self.next = (self.next + 1) % self.nodes.len();
        Ok(())
    }
}

/// Numbers of objects without a pattern that a cache could use, the same in each run.
struct Walk {
    state: u64,
}

impl Walk {
    fn next(&mut self) -> u64 {
        // Constants of Knuth's MMIX.
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) % OBJECT_COUNT
    }
}
