//! `Range` and `If-Range` in a read of a key. This module has no I/O.

use std::ops::Range;

use bytes::Bytes;
use hyper::header::{CONTENT_RANGE, HeaderValue, IF_RANGE, RANGE};
use hyper::{HeaderMap, StatusCode};

use super::outcome::error;
use crate::request::reply::{self, HttpReply, Type};

/// Returns the answer with the value that was written at `revision`, or with the part that the request names.
pub(super) fn answer(headers: &HeaderMap, value: Bytes, revision: u64) -> HttpReply {
    // A client that has parts of another value needs all of this one.
    let has_changed = headers.get(IF_RANGE).is_some_and(|tag| *tag != format!("\"{revision}\""));
    let mut ranges = headers.get_all(RANGE).iter();
    // No range can describe an empty value, and proxies that read in slices ask for one all the same.
    let Some(range) = ranges.next().filter(|_| !has_changed && !value.is_empty()) else {
        return reply::whole(StatusCode::OK, Type::Bytes, value);
    };

    let size = value.len();
    let range = range.to_str().ok().filter(|_| ranges.next().is_none()).and_then(|text| parse(text, size));
    let (mut reply, sent) = match range {
        Some(range) => {
            let sent = format!("{}-{}", range.start, range.end - 1);
            (reply::whole(StatusCode::PARTIAL_CONTENT, Type::Bytes, value.slice(range)), sent)
        }
        None => {
            let message = format!(
                "the header range needs one range within the {size} bytes of the value, as in bytes=0-99"
            );
            (error(StatusCode::RANGE_NOT_SATISFIABLE, "bad_range", &message), "*".to_owned())
        }
    };
    let described = HeaderValue::try_from(format!("bytes {sent}/{size}")).ok();
    reply.headers_mut().extend(described.map(|described| (CONTENT_RANGE, described)));
    reply
}

/// Parses `bytes=FIRST-LAST`, `bytes=FIRST-` or `bytes=-COUNT`. Returns `None` unless that has some of `size` bytes.
fn parse(text: &str, size: usize) -> Option<Range<usize>> {
    let range = match text.trim().strip_prefix("bytes=")?.split_once('-')? {
        ("", count) => size.saturating_sub(count.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..size.min(last.parse::<usize>().ok()?.saturating_add(1)),
    };
    (!range.is_empty()).then_some(range)
}
