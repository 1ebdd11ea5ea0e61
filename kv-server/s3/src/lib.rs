//! Internal to kv-server: S3 and compatible stores as the target of backups.
//!
//! `object_store` builds and signs the requests. This crate reads the address, finds the credentials, sends the
//! requests over hyper and rustls, and turns failures into sentences.

mod address;
mod bucket;
mod credentials;
mod environment;
mod failure;
mod proxy;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

use std::io;
use std::path::Path;
use std::sync::Arc;

use kv_backup::Target;

/// Returns the bucket at `s3://BUCKET/PREFIX`, without using the network. Its operations need a tokio runtime with I/O
/// and time enabled.
///
/// | parameter | meaning | default |
/// | --- | --- | --- |
/// | `endpoint` | `http(s)://HOST:PORT` of the store | `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`, AWS |
/// | `region` | region of the bucket | `AWS_REGION`, `AWS_DEFAULT_REGION`, `us-east-1` |
/// | `addressing` | `virtual` puts the bucket into the host name | `path` |
/// | `credentials` | `instance` asks the metadata service of the machine or container | it is never asked |
///
/// Other credentials come from `credentials_file`, which is read for every request, else from `AWS_ACCESS_KEY_ID` and
/// `AWS_SECRET_ACCESS_KEY`, else from `AWS_WEB_IDENTITY_TOKEN_FILE` and `AWS_ROLE_ARN`. Proxies and certificate
/// authorities come from the variables that curl reads (docs/guides/backups.md).
pub fn open(url: &str, credentials_file: Option<&Path>) -> io::Result<Arc<dyn Target>> {
    let environment = environment::Environment::of_process();
    let bucket = bucket::Bucket::open(url, credentials_file, &environment, transport::SILENCE_MAX)?;
    Ok(Arc::new(bucket))
}
