//! Parser of `s3://BUCKET/PREFIX?NAME=VALUE`.
//!
//! No message repeats the address or a value from it, because people put keys there.

use std::io;

use hyper::Uri;
use object_store::path::Path;

use crate::environment::Environment;
use crate::failure::invalid;

/// Address of a bucket, completed from the environment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) bucket: String,
    pub(crate) prefix: Path,
    /// URL of the store without a `/` at its end. With virtual addressing, its host begins with the bucket.
    pub(crate) endpoint: String,
    pub(crate) region: String,
    /// The host names the bucket, and the path does not.
    pub(crate) is_virtual: bool,
    /// The operator has allowed requests to the cloud's metadata service.
    pub(crate) has_instance_credentials: bool,
}

impl Address {
    pub(crate) fn parse(url: &str, environment: &Environment) -> io::Result<Self> {
        let Some(rest) = url.strip_prefix("s3://") else {
            return Err(invalid("an S3 address has the form s3://BUCKET/PREFIX"));
        };
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if bucket.contains([':', '@']) {
            return Err(invalid(
                "an S3 address begins with the bucket, as in s3://BUCKET/PREFIX?endpoint=https://HOST:PORT, and keys \
                 belong in backup_credentials_file",
            ));
        }
        if !is_name(bucket) {
            return Err(invalid(
                "the bucket in s3://BUCKET/PREFIX must consist of letters, digits, '-', '_' and '.'",
            ));
        }
        let Ok(prefix) = Path::parse(prefix) else {
            return Err(invalid(
                "the prefix in s3://BUCKET/PREFIX cannot contain '//', '.', '..' or control characters",
            ));
        };

        let mut endpoint =
            environment.get("AWS_ENDPOINT_URL_S3").or_else(|| environment.get("AWS_ENDPOINT_URL"));
        let mut region = environment.get("AWS_REGION").or_else(|| environment.get("AWS_DEFAULT_REGION"));
        let mut is_virtual = false;
        let mut has_instance_credentials = false;
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=').unwrap_or((parameter, "")) {
                ("endpoint", value) => endpoint = Some(value),
                ("region", value) => region = Some(value),
                ("addressing", "path") => is_virtual = false,
                ("addressing", "virtual") => is_virtual = true,
                ("credentials", "instance") => has_instance_credentials = true,
                _ => {
                    return Err(invalid(
                        "an S3 address takes only the parameters endpoint=URL, region=NAME, addressing=path|virtual \
                         and credentials=instance",
                    ));
                }
            }
        }

        let region = region.unwrap_or("us-east-1");
        if !is_name(region) {
            return Err(invalid("the S3 region must be a name such as eu-west-1"));
        }
        let mut endpoint = match endpoint {
            Some(endpoint) => parse_endpoint(endpoint)?,
            None if region.starts_with("cn-") => format!("https://s3.{region}.amazonaws.com.cn"),
            None => format!("https://s3.{region}.amazonaws.com"),
        };
        if is_virtual {
            endpoint = endpoint.replacen("://", &format!("://{bucket}."), 1);
        }
        Ok(Self {
            bucket: bucket.into(),
            prefix,
            endpoint,
            region: region.into(),
            is_virtual,
            has_instance_credentials,
        })
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn parse_endpoint(text: &str) -> io::Result<String> {
    // Tools that build URLs escape these two characters.
    let text = text.replace("%3A", ":").replace("%3a", ":").replace("%2F", "/").replace("%2f", "/");
    let has_scheme = text.starts_with("http://") || text.starts_with("https://");
    let has_host = text.parse::<Uri>().is_ok_and(|uri| has_valid_host_and_port(&uri));
    if !has_scheme || !has_host || text.contains(['@', '?', '#']) {
        return Err(invalid("the S3 endpoint must have the form https://HOST:PORT or http://HOST:PORT"));
    }
    Ok(text.trim_end_matches('/').into())
}

pub(crate) fn has_valid_host_and_port(uri: &Uri) -> bool {
    let Some(authority) = uri.authority() else { return false };
    // `Uri` takes a port that is no number for a missing one, and the request would go to port 80.
    !authority.host().is_empty() && (authority.as_str() == authority.host() || authority.port().is_some())
}
