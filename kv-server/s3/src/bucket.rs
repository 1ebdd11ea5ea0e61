//! The operations of a [`Target`] on a bucket.

use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use kv_backup::{Listing, OBJECT_SIZE_MAX, Object, Reply, Target};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};

use crate::address::Address;
use crate::credentials;
use crate::environment::Environment;
use crate::failure::{self, Request, invalid};
use crate::transport::Connector;

/// Objects below a prefix in a bucket.
pub(crate) struct Bucket {
    url: String,
    address: Address,
    store: AmazonS3,
}

impl Bucket {
    pub(crate) fn open(
        url: &str,
        credentials_file: Option<&std::path::Path>,
        environment: &Environment,
        silence_max: Duration,
    ) -> io::Result<Self> {
        let address = Address::parse(url, environment)?;
        let store = credentials::builder(&address, credentials_file, environment)?
            .with_bucket_name(&address.bucket)
            .with_region(&address.region)
            .with_endpoint(&address.endpoint)
            .with_virtual_hosted_style_request(address.is_virtual)
            .with_allow_http(address.endpoint.starts_with("http://"))
            // Not every compatible store has DeleteObjects.
            .with_disable_bulk_delete(true)
            // The transport retries. The library would log a line for each attempt while the store is down.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Connector::new(silence_max)?)
            .build()
            .map_err(|error| invalid(format!("cannot use {url}: {error}")))?;
        Ok(Self { url: url.into(), address, store })
    }

    fn path(&self, name: &str) -> Path {
        self.address.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn explain(&self, error: &object_store::Error, action: &'static str, path: &Path) -> io::Error {
        failure::explain(error, &Request { action, bucket: &self.address.bucket, path: path.as_ref() })
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl Target for Bucket {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> Reply<'a, ()> {
        Box::pin(async move {
            let path = self.path(name);
            match self.store.put(&path, content.into()).await {
                Ok(_) => Ok(()),
                Err(error) => Err(self.explain(&error, "write", &path)),
            }
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Reply<'a, Bytes> {
        Box::pin(async move {
            // Stores read the bounds as signed numbers, and HTTP has no empty range.
            let range = range.start..range.end.min(range.start.saturating_add(OBJECT_SIZE_MAX as u64));
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let path = self.path(name);
            match self.store.get_range(&path, range).await {
                Ok(content) => Ok(content),
                // The object was cut short, which the caller reports as damage.
                Err(error) if failure::status(&error) == Some(StatusCode::RANGE_NOT_SATISFIABLE) => {
                    Ok(Bytes::new())
                }
                Err(error) => Err(self.explain(&error, "read", &path)),
            }
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Reply<'a, Listing> {
        Box::pin(async move {
            let path = self.path(folder);
            let found = match self.store.list_with_delimiter(Some(&path)).await {
                Ok(found) => found,
                Err(error) => return Err(self.explain(&error, "list", &path)),
            };
            let mut listing = Listing::default();
            listing.folders.extend(found.common_prefixes.iter().filter_map(Path::filename).map(String::from));
            for object in &found.objects {
                // Web consoles create a folder as an empty object with the folder's own name.
                if object.location != path
                    && let Some(name) = object.location.filename()
                {
                    listing.objects.push(Object { name: name.into(), size: object.size });
                }
            }
            Ok(listing)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Reply<'a, ()> {
        Box::pin(async move {
            let path = self.path(name);
            match self.store.delete(&path).await.map_err(|error| self.explain(&error, "delete", &path)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                outcome => outcome,
            }
        })
    }
}
