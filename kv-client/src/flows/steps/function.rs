//! Functions of flows, with encoded inputs and results.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use rpc_core::rpc::codec;
use rpc_core::runtime::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::flow::Flow;
use crate::flows::state::record::encode_result;

/// Function of a flow, with encoded input and result. An outer error means that one of them does not fit.
pub(crate) type Function = dyn Fn(Flow, Bytes) -> BoxFuture<Returned> + Send + Sync;

pub(crate) type Returned = Result<Result<Bytes, Bytes>, String>;

/// Encodes the input and the result of a function.
pub(crate) fn encoded<I, T, E, F, C>(function: F) -> Box<Function>
where
    I: DeserializeOwned + Send + 'static,
    T: Serialize + 'static,
    E: Serialize + 'static,
    F: Fn(Flow, I) -> C + Send + Sync + 'static,
    C: Future<Output = Result<T, E>> + Send + 'static,
{
    let function = Arc::new(function);
    Box::new(move |flow, input| {
        let function = Arc::clone(&function);
        Box::pin(async move {
            let input =
                codec::decode(&input).map_err(|error| format!("the input does not fit its type: {error}"))?;
            let result = function(flow, input).await;
            encode_result(&result)
                .map_err(|reason| format!("the result of the function cannot be saved: {reason}"))
        })
    })
}
