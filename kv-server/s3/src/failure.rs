//! Turns failed requests into sentences for the operator.
//!
//! Of an error response, only the status and the code are shown: its other fields repeat keys and signatures.

use std::error::Error;
use std::fmt;
use std::io::{self, ErrorKind};

use hyper::StatusCode;
use object_store::RetryError;

/// Error whose text is ready for the operator. It passes through `object_store` as the source of its errors.
#[derive(Debug)]
pub(crate) struct Sentence {
    pub(crate) kind: ErrorKind,
    pub(crate) text: String,
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Error for Sentence {}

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
}

/// Returns the error for the operator. Its kind is `NotFound` only if the bucket lacks the object, so that a wrong
/// bucket is never taken for a lost piece of a backup.
pub(crate) fn explain(error: &object_store::Error, request: &Request<'_>) -> io::Error {
    if let Some(sentence) = find::<Sentence>(error) {
        return io::Error::new(sentence.kind, sentence.text.clone());
    }
    let Request { action, bucket, path } = request;
    let failed =
        |kind, reason: &str| io::Error::new(kind, format!("cannot {action} s3://{bucket}/{path}: {reason}"));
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
    let body = find::<RetryError>(error).and_then(RetryError::body).unwrap_or_default();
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

/// Returns the first error of a type in the chain of sources.
fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    std::iter::successors(Some(error), |&error| error.source()).find_map(|error| error.downcast_ref())
}

/// Returns the text of an XML element if it is one word.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once('<')?;
    is_word(text).then_some(text)
}

/// Returns whether text from the store is short and plain enough for a message.
pub(crate) fn is_word(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}
