//! Turns failed requests into sentences for the operator.
//!
//! Of an error response, only the status, the code and the message are shown: its other fields repeat keys and
//! signatures.

use std::cmp::Reverse;
use std::error::Error;
use std::io::{self, ErrorKind};

use hyper::StatusCode;
use object_store::RetryError;

/// Maximum number of characters that are quoted from the store's message.
const QUOTE_LENGTH_MAX: usize = 400;

/// Size in bytes above which a message is not examined, and so not quoted.
const MESSAGE_SIZE_MAX: usize = 64 * 1024;

/// Number of consecutive letters and digits from which a word counts as a signature or a token.
const TOKEN_LENGTH_MIN: usize = 32;

const REDACTED: &str = "***";

/// Error whose text is ready for the operator. It passes through `object_store` as the source of its errors.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Sentence {
    pub(crate) kind: ErrorKind,
    pub(crate) text: String,
}

/// Returns an error about the settings.
pub(crate) fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, text.into())
}

/// Request that failed.
pub(crate) struct Request<'a> {
    /// Verb, such as "read".
    pub(crate) action: &'static str,
    pub(crate) bucket: &'a str,
    /// Object or folder within the bucket.
    pub(crate) path: &'a str,
    /// Values that the error must not repeat.
    pub(crate) secrets: &'a [String],
}

/// Returns the error for the operator. Its kind is `NotFound` only if the bucket lacks the object, so that a wrong
/// bucket is never taken for a lost piece of a backup.
pub(crate) fn explain(error: &object_store::Error, request: &Request<'_>) -> io::Error {
    if let Some(sentence) = find::<Sentence>(error) {
        return io::Error::new(sentence.kind, sentence.text.clone());
    }

    let Request { action, bucket, path, secrets } = request;
    let body = body(error);
    let quote = message(body, secrets).map(|text| format!("; the store says \"{text}\"")).unwrap_or_default();
    let failed = |kind, reason: &str| {
        io::Error::new(kind, format!("cannot {action} s3://{bucket}/{path}: {reason}{quote}"))
    };

    let Some(status) = status(error) else {
        // The library has no type for this failure.
        if error.to_string().contains("token file") {
            return failed(
                ErrorKind::InvalidInput,
                "the token file that the AWS_* variables name is unreadable",
            );
        }
        return failed(ErrorKind::InvalidData, "the answer is not valid S3; check the endpoint");
    };
    let denied = ErrorKind::PermissionDenied;
    match (status.as_u16(), element(body, "Code")) {
        (_, Some("NoSuchBucket")) => failed(ErrorKind::Other, "the bucket does not exist"),
        (404, Some("NoSuchKey")) => failed(ErrorKind::NotFound, "the object does not exist"),
        (_, Some("InvalidAccessKeyId")) => failed(denied, "the store does not know the access key"),
        (_, Some("SignatureDoesNotMatch")) => failed(denied, "the secret key does not match the access key"),
        (_, Some("ExpiredToken" | "InvalidToken")) => {
            failed(denied, "the session token has expired or is invalid")
        }
        (_, Some("RequestTimeTooSkewed")) => {
            failed(denied, "the clocks of this machine and the store differ too much")
        }
        (_, Some("AccessDenied")) => failed(denied, "the store denies access with these credentials"),
        (_, Some("AuthorizationHeaderMalformed")) if element(body, "Region").is_some() => {
            failed(ErrorKind::InvalidInput, &wrong_region(element(body, "Region").unwrap_or_default()))
        }
        (number, code) => {
            let kind = if matches!(number, 401 | 403) { denied } else { ErrorKind::Other };
            match code {
                Some(code) => failed(kind, &format!("the store answered {status} ({code})")),
                None => failed(kind, &format!("the store answered {status}")),
            }
        }
    }
}

pub(crate) fn wrong_region(region: &str) -> String {
    format!("the bucket is in another region; add region={region} to the address")
}

/// Returns the HTTP status of an error response.
pub(crate) fn status(error: &object_store::Error) -> Option<StatusCode> {
    find::<RetryError>(error)?.status()
}

/// Returns whether an upload may have failed because the store does not implement the checksum header.
pub(crate) fn is_checksum_unsupported(error: &object_store::Error) -> bool {
    let body = body(error);
    match status(error) {
        Some(StatusCode::NOT_IMPLEMENTED) => true,
        Some(StatusCode::BAD_REQUEST) => {
            matches!(element(body, "Code"), Some("InvalidArgument" | "InvalidRequest" | "NotImplemented"))
                && body.to_ascii_lowercase().contains("checksum")
        }
        _ => false,
    }
}

fn body(error: &object_store::Error) -> &str {
    find::<RetryError>(error).and_then(RetryError::body).unwrap_or_default()
}

/// Returns the message of an error response as one bounded line without secrets.
fn message(xml: &str, secrets: &[String]) -> Option<String> {
    let raw = content(xml, "Message").filter(|raw| raw.len() <= MESSAGE_SIZE_MAX)?;
    let mut text = match raw.strip_circumfix("<![CDATA[", "]]>") {
        Some(literal) => literal.to_owned(),
        None => quick_xml::escape::unescape(raw).map_or_else(|_| raw.to_owned(), String::from),
    };

    // The longest secret goes first, because it can contain another one.
    let mut secrets: Vec<_> = secrets.iter().filter(|secret| !secret.is_empty()).collect();
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    for secret in secrets {
        text = text.replace(secret, REDACTED);
    }

    // Listing the visible characters also excludes those that change the direction of text.
    let words: Vec<_> = text
        .split(|character: char| !character.is_ascii_graphic() && !character.is_alphanumeric())
        .filter(|word| !word.is_empty())
        .map(|word| if is_token(word) { REDACTED } else { word })
        .collect();
    let mut line = words.join(" ").replace('"', "'");

    // Cutting any earlier could leave half of a secret.
    if let Some((end, _)) = line.char_indices().nth(QUOTE_LENGTH_MAX) {
        line.replace_range(end.., "...");
    }
    (!line.is_empty()).then_some(line)
}

fn is_token(word: &str) -> bool {
    word.split(|character: char| !character.is_ascii_alphanumeric()).any(|run| run.len() >= TOKEN_LENGTH_MIN)
}

/// Returns the first error of a type in the chain of sources.
fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    std::iter::successors(Some(error), |&error| error.source()).find_map(|error| error.downcast_ref())
}

/// Returns the text of an XML element if it is one word.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    content(xml, name).filter(|text| is_word(text))
}

/// Returns the content of an XML element, still escaped.
fn content<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    Some(text)
}

/// Returns whether text from the store is short and plain enough for a message.
pub(crate) fn is_word(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}
