//! Headers that change the meaning of a plain request or a probe, where the port cannot honor them. This module has no I/O.
//!
//! A read may have `If-Modified-Since`, `Range`, or `If-None-Match` with tags on any route: caches add these by themselves,
//! and the whole answer with status 200 is correct for each.

use hyper::header::{HeaderValue, IF_MATCH};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};

/// Header that a request must not have.
#[derive(Debug)]
pub(crate) struct Unsupported {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

/// Checks the headers of a request. `has_etag` is set if its path names a key.
pub(crate) fn check(request: &Parts, has_etag: bool) -> Result<(), Unsupported> {
    let is_read = matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS);
    for (name, value) in &request.headers {
        let reason = match name.as_str() {
            "if-match" if !has_etag => NO_ETAG,
            "if-none-match" if !has_etag && (!is_read || is(value, "*")) => NO_ETAG,
            // `If-Match` takes its place (RFC 9110, section 13.1.4).
            "if-unmodified-since" if !request.headers.contains_key(IF_MATCH) => NO_DATE,
            "if-modified-since" if !is_read => NO_DATE,
            "if" => "send the ETag of a key in If-Match",
            "range" | "if-range" if !is_read => NO_PART,
            "content-range" => NO_PART,
            "content-encoding" if !is(value, "identity") => {
                let message = format!("the header {name} is not supported: {NO_CODING}");
                return Err(Unsupported { status: StatusCode::UNSUPPORTED_MEDIA_TYPE, message });
            }
            "transfer-encoding" if !is(value, "chunked") => NO_CODING,
            "x-http-method-override" | "x-http-method" | "x-method-override"
                if !is(value, request.method.as_str()) =>
            {
                "send the request with that method"
            }
            "expect" if !is(value, "100-continue") => "the only expectation is 100-continue",
            "idempotency-key" | "x-idempotency-key" if !is_read => {
                "each request is a new write, so make a repeat harmless with If-Match"
            }
            "content-md5" | "content-digest" | "repr-digest" | "digest" if !is_read => {
                "the port does not check digests"
            }
            name if name.starts_with("kv-") => "only answers have such headers",
            _ => continue,
        };
        let message = format!("the header {name} is not supported here: {reason}");
        return Err(Unsupported { status: StatusCode::BAD_REQUEST, message });
    }
    Ok(())
}

fn is(value: &HeaderValue, word: &str) -> bool {
    value.as_bytes().trim_ascii().eq_ignore_ascii_case(word.as_bytes())
}

const NO_ETAG: &str = "only /kv/KEY has an ETag";
const NO_DATE: &str = "nothing has a date, so send the ETag of a key in If-Match";
const NO_PART: &str = "a write replaces the whole value";
const NO_CODING: &str = "send the body without compression";
