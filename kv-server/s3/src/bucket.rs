//! The operations of a [`Target`] on a bucket.

use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use kv_backup::{Listing, OBJECT_SIZE_MAX, Object, Reply, Target};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};

use crate::address::Address;
use crate::credentials::{self, RecordingProvider};
use crate::environment::Environment;
use crate::failure::{self, Request, invalid};
use crate::proxy::Proxies;
use crate::tls;
use crate::transport::Connector;

/// Objects below a prefix in a bucket.
pub(crate) struct Bucket {
    url: String,
    address: Address,
    store: AmazonS3,
    store_without_checksums: AmazonS3,
    /// The store has rejected the checksum header, and accepted every upload without it since.
    omits_checksums: AtomicBool,
    credentials: Arc<RecordingProvider>,
    proxies: Arc<Proxies>,
}

impl Bucket {
    pub(crate) fn open(
        url: &str,
        credentials_file: Option<&std::path::Path>,
        environment: &Environment,
        silence_max: Duration,
    ) -> io::Result<Self> {
        let address = Address::parse(url, environment)?;
        let builder = credentials::builder(&address, credentials_file, environment)?
            .with_bucket_name(&address.bucket)
            .with_region(&address.region)
            .with_endpoint(&address.endpoint)
            .with_virtual_hosted_style_request(address.is_virtual)
            .with_allow_http(address.endpoint.starts_with("http://"))
            // Not every compatible store has DeleteObjects.
            .with_disable_bulk_delete(true)
            // The transport retries. The library would log a line for each attempt while the store is down.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
        let tls = tls::config(environment)?;
        let proxies = Arc::new(Proxies::new(environment));
        let build = |builder: AmazonS3Builder, proxies: &Arc<Proxies>| {
            let connector = Connector { tls: Arc::clone(&tls), proxies: Arc::clone(proxies), silence_max };
            let store = builder.with_http_connector(connector).build();
            store.map_err(|error| invalid(format!("cannot use {url}: {error}")))
        };

        // The library makes its credential providers only as part of a store. The metadata service is reached
        // directly at any address: a proxy would see the keys, or fetch those of its own machine.
        let credential_proxies = if address.has_instance_credentials { &Arc::default() } else { &proxies };
        let source = Arc::clone(build(builder.clone(), credential_proxies)?.credentials());
        let credentials = Arc::new(RecordingProvider::new(source));
        let builder = builder.with_credentials(credentials.clone());

        Ok(Self {
            url: url.into(),
            address,
            // Object Lock requires a checksum. SHA-256 is computed for the signature anyway.
            store: build(builder.clone().with_checksum_algorithm(Checksum::SHA256), &proxies)?,
            store_without_checksums: build(builder, &proxies)?,
            omits_checksums: AtomicBool::new(false),
            credentials,
            proxies,
        })
    }

    /// Uploads an object, with a checksum unless the store rejects it. The signature covers the content either way.
    async fn upload(&self, path: &Path, content: Bytes) -> object_store::Result<()> {
        if !self.omits_checksums.load(Ordering::Relaxed) {
            match self.store.put(path, content.clone().into()).await {
                Err(error) if failure::is_checksum_unsupported(&error) => {}
                outcome => return outcome.map(drop),
            }
        }

        let outcome = self.store_without_checksums.put(path, content.into()).await;
        // After a failure, the next upload has a checksum again: the store may have begun to require it.
        self.omits_checksums.store(outcome.is_ok(), Ordering::Relaxed);
        outcome.map(drop)
    }

    fn path(&self, name: &str) -> Path {
        self.address.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn explain(&self, error: &object_store::Error, action: &'static str, path: &Path) -> io::Error {
        let mut secrets = self.credentials.secrets();
        secrets.extend(self.proxies.secrets());
        failure::explain(
            error,
            &Request { action, bucket: &self.address.bucket, path: path.as_ref(), secrets: &secrets },
        )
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
            self.upload(&path, content).await.map_err(|error| self.explain(&error, "write", &path))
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
