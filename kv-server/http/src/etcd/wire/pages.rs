//! Messages that are encoded while they are sent, because their lists of keys may be larger than the memory.
//!
//! In both encodings, fields may come in any order. So a message is its other fields, followed by the one with the keys
//! or with the messages that have them. Protocol buffers need the size of a message before it, which the node has
//! measured.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use hyper::body::Frame;
use kv_client::api::Item;
use kv_server_node::types::txn::{Listing, Rest, TxnError};
use prost::encoding::{WireType, encode_key, encode_varint, message};
use rpc_core::runtime::BoxFuture;

use super::encoding::Encoding;
use super::exchange::Answer;
use super::fault::Fault;
use super::grpc;
use crate::etcd::message::KeyValue;
use crate::request::reply::{self, HttpReply, Type};

/// Field of a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    number: u32,
    name: &'static str,
    is_list: bool,
}

impl Field {
    pub(crate) const fn single(number: u32, name: &'static str) -> Self {
        Self { number, name, is_list: false }
    }

    pub(crate) const fn list(number: u32, name: &'static str) -> Self {
        Self { number, name, is_list: true }
    }
}

/// Encoded message, or a part of one.
#[derive(Debug, Default)]
pub(crate) struct Fragments {
    fragments: VecDeque<Fragment>,
    /// Size in bytes in protocol buffers.
    size: u64,
}

#[derive(Debug)]
enum Fragment {
    Encoded(Vec<u8>),
    /// Keys that were not read yet. `is_first` is false if others stand before them in their field.
    Unread {
        rest: Rest,
        field: Field,
        is_first: bool,
    },
}

impl Fragments {
    fn push(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        match self.fragments.back_mut() {
            Some(Fragment::Encoded(last)) => last.extend_from_slice(bytes),
            _ => self.fragments.push_back(Fragment::Encoded(bytes.to_vec())),
        }
    }

    fn append(&mut self, other: Self) {
        for fragment in other.fragments {
            match fragment {
                Fragment::Encoded(bytes) => self.push(&bytes),
                Fragment::Unread { rest, field, is_first } => self.push_unread(rest, field, is_first),
            }
        }
    }

    fn push_unread(&mut self, rest: Rest, field: Field, is_first: bool) {
        self.size += rest.size;
        self.fragments.push_back(Fragment::Unread { rest, field, is_first });
    }
}

/// Maker of the pieces of messages in one encoding.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer(pub(crate) Encoding);

impl Writer {
    /// Returns the message that has the fields of `others`, and `keys` in `field`.
    pub(crate) fn with_keys(self, others: &impl Answer, field: Field, keys: Listing) -> Fragments {
        let mut content = Fragments::default();
        let is_first = keys.items.is_empty();
        if !is_first {
            content.push(&self.keys(keys.items, field, true));
        }
        if let Some(rest) = keys.rest {
            content.push_unread(rest, field, is_first);
        }
        self.with(others, field, content)
    }

    /// Returns the message that has the fields of `others`, and `messages` in `field`.
    pub(crate) fn with_messages(
        self,
        others: &impl Answer,
        field: Field,
        messages: Vec<Fragments>,
    ) -> Fragments {
        let mut content = Fragments::default();
        for (index, message) in messages.into_iter().enumerate() {
            match self.0 {
                Encoding::Json if index == 0 => {}
                Encoding::Json => content.push(b","),
                Encoding::Grpc => {
                    let mut head = Vec::new();
                    encode_key(field.number, WireType::LengthDelimited, &mut head);
                    encode_varint(message.size, &mut head);
                    content.push(&head);
                }
            }
            content.append(message);
        }
        self.with(others, field, content)
    }

    fn with(self, others: &impl Answer, field: Field, content: Fragments) -> Fragments {
        let mut whole = Fragments::default();
        if self.0 == Encoding::Grpc {
            whole.push(&others.encode_to_vec());
            whole.append(content);
            return whole;
        }
        // These messages have only names that are text.
        let object = serde_json::to_vec(others).unwrap_or_default();
        let opened = object.trim_suffix(b"}");
        whole.push(opened);
        if !content.fragments.is_empty() {
            let comma = if opened == b"{" { "" } else { "," };
            let (begin, end) = if field.is_list { ("[", "]") } else { ("", "") };
            whole.push(format!("{comma}\"{}\":{begin}", field.name).as_bytes());
            whole.append(content);
            whole.push(end.as_bytes());
        }
        whole.push(b"}");
        whole
    }

    /// Encodes keys as elements of a field.
    fn keys(self, items: Vec<Item>, field: Field, is_first: bool) -> Vec<u8> {
        let size = |item: &Item| item.key.len() + item.value.as_ref().map_or(0, Bytes::len) + KEY_OVERHEAD;
        let mut bytes = Vec::with_capacity(items.iter().map(size).sum());
        for (index, item) in items.into_iter().enumerate() {
            let key = KeyValue::from(item);
            if self.0 == Encoding::Grpc {
                message::encode(field.number, &key, &mut bytes);
                continue;
            }
            if index > 0 || !is_first {
                bytes.push(b',');
            }
            // Writing to memory does not fail.
            let _ = serde_json::to_writer(&mut bytes, &key);
        }
        bytes
    }

    /// Returns the answer with a message. `read` reads the next page of a list. If that fails, the answer is aborted, so
    /// that the client cannot take it as complete.
    ///
    /// # Errors
    /// Fails if the message is too large for gRPC.
    pub(crate) fn reply(self, message: Fragments, read: impl ReadRest) -> Result<HttpReply, Fault> {
        let size = usize::try_from(message.size).unwrap_or(usize::MAX);
        let parts = self.parts(message, read);
        if self.0 == Encoding::Json {
            return Ok(reply::parts(Type::Json, parts));
        }
        let parts = stream::iter([Ok(grpc::head(size)?)]).chain(parts);
        let status = stream::iter([Ok(Frame::trailers(grpc::status(None)))]);
        Ok(reply::frames(Type::Grpc, parts.map(|part| part.map(Frame::data)).chain(status)))
    }

    fn parts(self, message: Fragments, read: impl ReadRest) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold((message.fragments, read), move |(mut fragments, read)| async move {
            let bytes = match fragments.pop_front() {
                None => return Ok(None),
                Some(Fragment::Encoded(bytes)) => bytes,
                Some(Fragment::Unread { rest, field, is_first }) => {
                    let page =
                        read(rest).await.map_err(|error| io::Error::other(Fault::from(error).message))?;
                    if let Some(rest) = page.rest {
                        fragments.push_front(Fragment::Unread { rest, field, is_first: false });
                    }
                    self.keys(page.items, field, is_first)
                }
            };
            Ok(Some((reply::fitted(bytes), (fragments, read))))
        })
    }
}

/// Function that reads the next page of a list.
pub(crate) trait ReadRest:
    Fn(Rest) -> BoxFuture<Result<Listing, TxnError>> + Send + Sync + 'static
{
}
impl<T: Fn(Rest) -> BoxFuture<Result<Listing, TxnError>> + Send + Sync + 'static> ReadRest for T {}

/// Usual size in bytes of a key in protocol buffers, besides its name and its value.
const KEY_OVERHEAD: usize = 24;

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, TryStreamExt};
    use kv_server_node::types::answers::Reader;
    use kv_server_node::types::answers::Reservation;
    use kv_server_node::types::txn::Branch;
    use kv_server_node::types::txn::Done;
    use kv_server_node::types::txn::Pages;
    use kv_server_node::types::txn::Ranged;
    use kv_server_node::types::txn::wire_size;
    use prost::Message;
    use rpc_core::sim::World;

    use super::*;
    use crate::etcd::keys::answer;
    use crate::etcd::message::{ResponseHeader, TxnResponse};

    /// Returns keys whose sizes and numbers need several bytes each.
    fn items(count: u32) -> Vec<Item> {
        let item = |number: u32| Item {
            key: vec![b'k'; 1 + 60 * number as usize].into(),
            value: Some(vec![b'v'; 5_500 * number as usize].into()),
            created: 1 << (7 * number),
            modified: (1 << (7 * number + 7)) - 1,
            version: 1,
            lease: (number == 2).then_some(u64::MAX >> 1),
        };
        (0..count).map(item).collect()
    }

    /// Returns a list that has `loaded` of its keys, and the others in pages of two.
    fn listing(mut items: Vec<Item>, loaded: usize) -> Listing {
        let later = items.split_off(loaded.min(items.len()));
        let size = |it: &Item| {
            let numbers = [it.created, it.modified, it.version, it.lease.unwrap_or(0)];
            wire_size(it.key.len(), it.value.as_ref().unwrap().len(), numbers) as u64
        };
        let rest = (!later.is_empty())
            .then(|| Rest { size: later.iter().map(size).sum(), pages: Box::new(Later(later)) });
        Listing { items, reservation: None, rest }
    }

    struct Later(Vec<Item>);

    impl Pages for Later {
        fn page_size(&self) -> usize {
            0
        }

        fn read(self: Box<Self>, _: Reservation) -> BoxFuture<Result<Listing, TxnError>> {
            Box::pin(std::future::ready(Ok(listing(self.0, 2))))
        }
    }

    fn read(rest: Rest) -> BoxFuture<Result<Listing, TxnError>> {
        rest.pages.read(Reader::unlimited(World::new(1).observer()).try_reserve(0).unwrap())
    }

    fn of_all_kinds(loaded: usize) -> Done {
        let range = |count| {
            Done::Range(Ranged { revision: 4, keys: listing(items(count), loaded), count: 9, more: true })
        };
        let nested =
            vec![range(0), Done::Delete { revision: 5, count: 3, previous: listing(items(3), loaded) }];
        let results = vec![
            range(6),
            Done::Put { revision: 5, previous: listing(items(1), loaded) },
            Done::Put { revision: 5, previous: Listing::default() },
            Done::Txn(Branch { held: false, results: nested }),
            Done::Txn(Branch { held: true, results: Vec::new() }),
        ];
        Done::Txn(Branch { held: true, results })
    }

    #[test]
    fn a_message_in_pages_is_the_same_as_a_whole_one() {
        let header = Some(ResponseHeader { revision: 5, ..ResponseHeader::default() });
        let whole = answer::message(&mut of_all_kinds(usize::MAX), header).response_txn.unwrap();
        for loaded in [0, 1, 4] {
            let sent = |encoding| {
                let fragments = answer::fragments(Writer(encoding), of_all_kinds(loaded), header);
                let size = fragments.size;
                let parts = Writer(encoding).parts(fragments, read).try_collect::<Vec<_>>();
                (parts.now_or_never().unwrap().unwrap().concat(), size)
            };
            let (bytes, size) = sent(Encoding::Grpc);
            assert_eq!(bytes.len() as u64, size);
            assert_eq!(TxnResponse::decode(&bytes[..]).unwrap(), whole);
            let text: serde_json::Value = serde_json::from_slice(&sent(Encoding::Json).0).unwrap();
            assert_eq!(text, serde_json::to_value(&whole).unwrap());
        }
    }
}
