//! Encoding of a request and of its answers: JSON, or gRPC. The rest of `etcd` is the same for both.

use std::future::Future;

use bytes::Bytes;
use futures_util::StreamExt;
use hyper::StatusCode;
use kv_client::parser_error::without_value;
use rpc_core::runtime::Runtime;
use serde::Serialize;

use super::exchange::{Answer, Answers, Request};
use super::fault::Fault;
use super::grpc;
use super::parts::{self, Shape};
use crate::conn::stall;
use crate::memory::budget::Full;
use crate::request::reply::{self, HttpReply, Type, line};

/// Encoding of a request and of its answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Json,
    Grpc,
}

impl Encoding {
    /// Decodes the message of a request from its whole body. Before anything is allocated for it, `charge`
    /// gets the number of elements in its lists.
    ///
    /// # Errors
    /// Fails if the body is not such a message, if the elements are too many, or if `charge` fails.
    pub(crate) fn parse<Q: Request>(
        self,
        body: Bytes,
        shape: Shape,
        charge: impl FnOnce(usize) -> Result<(), Full>,
    ) -> Result<Q, Fault> {
        match self {
            Self::Json => {
                charge(parts::in_json(&body, shape)?)?;
                parse_json(&body)
            }
            Self::Grpc => {
                let message = grpc::message(&body)?;
                charge(parts::in_protobuf(&message, shape)?)?;
                Q::decode(message).map_err(Fault::undecodable)
            }
        }
    }

    /// Decodes one message of a stream. The result shares no memory with `bytes`: a watch keeps its keys for
    /// long.
    pub(crate) fn parse_streamed<Q: Request>(self, bytes: &Bytes) -> Result<Q, Fault> {
        // These messages are small, and their only lists are of numbers.
        match self {
            Self::Json => serde_json::from_slice(bytes).map_err(|error| {
                Fault::invalid(format!(
                    "the message in the request cannot be read: {:.512}",
                    without_value(error)
                ))
            }),
            Self::Grpc => Q::decode(&grpc::message(bytes)?[..]).map_err(Fault::undecodable),
        }
    }

    /// Returns the answer to a request.
    pub(crate) fn reply(self, answer: &impl Answer) -> HttpReply {
        match self {
            Self::Json => reply::json(StatusCode::OK, answer),
            Self::Grpc => reply::trailed(Type::Grpc, grpc::frame(answer), grpc::status(None)),
        }
    }

    /// Returns the answer to a request that failed.
    pub(crate) fn refuse(self, fault: &Fault) -> HttpReply {
        match self {
            Self::Json => fault.reply(),
            Self::Grpc => grpc::refuse(fault),
        }
    }

    /// Returns an answer of many messages. It ends with them, or when `ending` completes. An error is a
    /// message in JSON; a gRPC stream ends with it.
    pub(crate) fn stream<A: Answer>(
        self,
        runtime: &Runtime,
        answers: Answers<A>,
        ending: impl Future<Output = Fault> + Send + 'static,
    ) -> HttpReply {
        match self {
            Self::Json => {
                let line = |answer: Result<A, Fault>| match answer {
                    Ok(result) => line(&Streamed { result }),
                    Err(fault) => line(&fault.streamed()),
                };
                let lines = answers.map(line).take_until(ending).map(Ok);
                reply::parts(Type::Json, stall::limit(runtime, lines))
            }
            Self::Grpc => reply::frames(Type::Grpc, stall::limit(runtime, grpc::frames(answers, ending))),
        }
    }
}

/// One message of a stream in JSON.
#[derive(Serialize)]
pub(crate) struct Streamed<T> {
    pub(crate) result: T,
}

/// Reads a request in JSON. An empty body is a request with default values.
fn parse_json<Q: Request>(body: &Bytes) -> Result<Q, Fault> {
    match body.trim_ascii_start().first() {
        None => Ok(Q::default()),
        // An array would be taken for the fields in their order.
        Some(b'{') => serde_json::from_slice(body).map_err(|error| Fault::undecodable(without_value(error))),
        Some(_) => Err(Fault::invalid("the request is not a JSON object")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::message::PutRequest;

    #[test]
    fn an_error_has_the_position_of_a_wrong_value_and_not_the_value() {
        for field in
            [r#""value": 4711"#, r#""value": "4711!""#, r#""lease": "4711!""#, r#""prev_kv": "4711""#]
        {
            let body = Bytes::from(format!("{{{field}}}"));
            for parsed in [parse_json::<PutRequest>(&body), Encoding::Json.parse_streamed(&body)] {
                let message = parsed.unwrap_err().message;
                assert!(message.contains("expected") && message.contains("line 1 column"), "{message}");
                assert!(!message.contains("4711"), "{message}");
            }
        }
    }
}
