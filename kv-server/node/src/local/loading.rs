//! Reads whose answers stay within the HTTP server's memory for answers.
//!
//! The size of an answer is known only once it is read. If there is no room for it then, it is dropped at once, so only those
//! that the admission lets in are in memory without a room. The request waits outside the node's admission, where it would
//! hold up others, and reads again.

use super::handle::{Call, LocalNode};
use crate::service::admit::turns::AnswerSize;
use crate::types::answers::Reservation;
use crate::types::{Error, RequestContext};

enum Loaded<T> {
    /// The room lasts until the answer is with its connection, which encodes and charges it.
    Answer(T, Reservation),
    NoRoom {
        size: usize,
    },
}

/// Performs `read`, and again if its answer had to wait for memory.
pub(super) async fn within_memory<Q, T, F>(
    node: LocalNode,
    context: RequestContext,
    request: Q,
    read: fn(Call, Q) -> F,
) -> Result<T, Error>
where
    Q: Clone + Send + 'static,
    T: AnswerSize + Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let Some(reader) = context.reader.clone() else {
        return node.ask(context, move |call| read(call, request)).await;
    };
    let first_request = request.clone();
    let first_reader = reader.clone();
    let first = node.ask(context.clone(), move |call| async move {
        let answer = read(call, first_request).await?;
        let size = answer.size();
        Ok(match first_reader.try_reserve(size) {
            Some(reservation) => Loaded::Answer(answer, reservation),
            None => Loaded::NoRoom { size },
        })
    });
    match first.await? {
        Loaded::Answer(answer, _reservation) => Ok(answer),
        Loaded::NoRoom { size } => {
            // A page is never larger than the memory of the smallest HTTP server.
            let _reservation = reader.reserve(size.min(reader.size_max())).await;
            node.ask(context, move |call| read(call, request)).await
        }
    }
}
