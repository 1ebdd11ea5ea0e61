//! The way of requests about keys that the node cannot perform itself, because its cluster is below format level 7.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kv_client::api::{Item, KeyRange};

use crate::etcd::message::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, TxnRequest, TxnResponse,
};
use crate::etcd::wire::encoding::Encoding;
use crate::etcd::wire::fault::Fault;
use crate::request::reply::HttpReply;

/// Answer of the fallback. It is boxed, so that the futures of the usual requests stay small.
pub(crate) type Translated<'a, T> = BoxFuture<'a, Result<T, Fault>>;

/// Requests of etcd, performed with the store's own API. `compat` implements this for the gateway.
pub(crate) trait Fallback {
    fn range(gateway: &Arc<Self>, encoding: Encoding, request: RangeRequest) -> Translated<'_, HttpReply>;

    /// Returns all keys in a range, and the revision at which they were read.
    fn read_all(gateway: &Self, keys: KeyRange) -> Translated<'_, (Vec<Item>, u64)>;

    fn put(gateway: &Self, request: PutRequest) -> Translated<'_, PutResponse>;

    fn delete_range(gateway: &Self, request: DeleteRangeRequest) -> Translated<'_, DeleteRangeResponse>;

    fn txn(gateway: &Self, request: TxnRequest) -> Translated<'_, TxnResponse>;
}
