//! Answers to range requests that have more than one page. They may be larger than the memory: they are sent
//! while they are read.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use hyper::body::Frame;
use prost::Message;

use super::calls::step;
use super::scan::Scan;
use crate::etcd::message::{KeyValue, RangeResponse, ResponseHeader};
use crate::etcd::wire::encoding::Encoding;
use crate::etcd::wire::fault::Fault;
use crate::etcd::wire::grpc;
use crate::memory::limits::COLLECTED_SIZE_MAX;
use crate::request::gateway::Gateway;
use crate::request::reply::{self, HttpReply, Type};

/// Returns the answer to a request whose first page has been read.
///
/// # Errors
/// Fails if a page cannot be read before the answer begins.
pub(crate) async fn send(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    scan: Scan,
    header: Option<ResponseHeader>,
) -> Result<HttpReply, Fault> {
    match encoding {
        Encoding::Json => Ok(reply::parts(Type::Json, text(Arc::clone(gateway), scan, header))),
        Encoding::Grpc => message(gateway, scan, header).await,
    }
}

/// Returns the text of an answer page by page.
fn text(
    gateway: Arc<Gateway>,
    scan: Scan,
    header: Option<ResponseHeader>,
) -> impl futures_util::Stream<Item = io::Result<Bytes>> + Send {
    stream::unfold((Some(scan), true), move |(scan, is_first)| {
        let gateway = Arc::clone(&gateway);
        async move {
            let mut scan = scan?;
            let page = async {
                let is_last =
                    if is_first { false } else { step(&gateway, &mut scan).await.map_err(broken)? };
                Ok((page_text(&mut scan, header.filter(|_| is_first), is_last)?, is_last))
            };
            Some(match page.await {
                Ok((text, is_last)) => (Ok(text), ((!is_last).then_some(scan), false)),
                Err(error) => (Err(error), (None, false)),
            })
        }
    })
}

fn page_text(scan: &mut Scan, opening: Option<ResponseHeader>, is_last: bool) -> io::Result<Bytes> {
    let mut text = Vec::new();
    if let Some(header) = opening {
        text.extend_from_slice(b"{\"header\":");
        serde_json::to_writer(&mut text, &header)?;
        text.extend_from_slice(b",\"kvs\":[");
    }
    for (index, item) in scan.drain().into_iter().enumerate() {
        if index > 0 || opening.is_none() {
            text.push(b',');
        }
        serde_json::to_writer(&mut text, &KeyValue::from(item))?;
    }
    if is_last {
        let end = scan.clone().response(None);
        let more = if end.more { ",\"more\":true" } else { "" };
        text.extend_from_slice(format!("]{more},\"count\":\"{}\"}}", end.count).as_bytes());
    }
    Ok(text.into())
}

fn broken(fault: Fault) -> io::Error {
    io::Error::other(fault.message)
}

/// Returns the answer in a frame of gRPC. Its size stands before it. Therefore all pages are read first.
/// Those that do not fit into the memory are only measured, and read again when they are sent: at the same
/// revision, they are the same.
///
/// Messages with some of the fields, one after the other, are the message with all of them.
async fn message(
    gateway: &Arc<Gateway>,
    mut scan: Scan,
    header: Option<ResponseHeader>,
) -> Result<HttpReply, Fault> {
    let mut begin = BytesMut::from(&RangeResponse { header, ..<_>::default() }.encode_to_vec()[..]);
    let (mut size, mut unread, mut is_last) = (begin.len(), None, false);
    loop {
        let page = page(&mut scan);
        size += page.encoded_len();
        if unread.is_none() {
            begin.put_slice(&page.encode_to_vec());
            unread = (begin.len() > COLLECTED_SIZE_MAX).then(|| scan.clone());
        }
        if is_last {
            break;
        }
        is_last = step(gateway, &mut scan).await?;
    }
    let end = Bytes::from(scan.response(None).encode_to_vec());
    let head = grpc::head(size + end.len())?;
    let gateway = Arc::clone(gateway);
    let remaining = stream::unfold(unread, move |unread| {
        let gateway = Arc::clone(&gateway);
        async move {
            let mut scan = unread.filter(|scan| scan.next().is_some())?;
            match step(&gateway, &mut scan).await {
                Ok(_) => Some((Ok(Bytes::from(page(&mut scan).encode_to_vec())), Some(scan))),
                Err(fault) => Some((Err(broken(fault)), None)),
            }
        }
    });
    let parts = stream::iter([Ok(head), Ok(begin.freeze())]).chain(remaining).chain(stream::iter([Ok(end)]));
    let status = stream::iter([Ok(Frame::trailers(grpc::status(None)))]);
    Ok(reply::frames(Type::Grpc, parts.map(|part| part.map(Frame::data)).chain(status)))
}

fn page(scan: &mut Scan) -> RangeResponse {
    RangeResponse { kvs: scan.drain().into_iter().map(Into::into).collect(), ..RangeResponse::default() }
}
