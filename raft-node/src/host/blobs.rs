//! Durable data of a program beside its node. A blob is one file: its bytes, and their CRC32C.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use rpc_core::gossip::Storage;
use rpc_core::runtime::{BoxFuture, Runtime};
use tokio::sync::{Mutex, oneshot};

use crate::disk::Files;

/// Named byte strings on the disk of one node. They are not replicated. Cheap to clone.
///
/// A name has 1 to 200 lowercase ASCII letters, digits, `-`, `_`, `.` and `:`. Calls take effect in the order in which they begin, on
/// another thread than the caller's. As the [`Storage`] of a shared value, they keep it under `crdt:` and its name.
#[derive(Clone)]
pub struct Blobs {
    runtime: Runtime,
    files: Arc<Mutex<Arc<dyn Files>>>,
}

const NAME_SIZE_MAX: usize = 200;
/// File of the blob that is being saved.
const UNFINISHED: &str = "unfinished";
const EXTENSION: &str = ".blob";

impl Blobs {
    /// Keeps the blobs in `files`, which nothing else may use.
    pub fn new(runtime: Runtime, files: Arc<dyn Files>) -> Self {
        Self { runtime, files: Arc::new(Mutex::new(files)) }
    }

    /// Creates or replaces a blob, and returns when it is durable. A crash leaves the old blob or the new one.
    ///
    /// # Errors
    /// Fails for an invalid name, and rather than take the last tenth of the disk, or its last GiB if that is less: the node
    /// needs them. Also fails if the disk does, and the blob may then have been replaced.
    pub async fn save(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let file = file_of(name)?;
        self.in_turn(async move |files| {
            let space = files.space()?;
            if space.free < space.reserve() + bytes.len() as u64 {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is too full for this blob"));
            }
            files.create(UNFINISHED)?;
            files.write(UNFINISHED, 0, &bytes)?;
            files.write(UNFINISHED, bytes.len() as u64, &crc32c::crc32c(&bytes).to_be_bytes())?;
            files.sync(UNFINISHED).await?;
            files.rename(UNFINISHED, &file)?;
            files.sync_directory().await
        })
        .await
    }

    /// Returns a blob, if it exists.
    ///
    /// # Errors
    /// Fails for an invalid name, if the disk fails, or if the blob is damaged.
    pub async fn load(&self, name: &str) -> io::Result<Option<Bytes>> {
        let file = file_of(name)?;
        self.in_turn(async move |files| {
            let size = match files.size(&file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                size => size?,
            };
            let stored = files.read(&file, 0, size as usize)?;
            match stored.split_last_chunk() {
                Some((bytes, checksum)) if crc32c::crc32c(bytes) == u32::from_be_bytes(*checksum) => {
                    Ok(Some(stored.slice_ref(bytes)))
                }
                _ => Err(io::Error::new(io::ErrorKind::InvalidData, format!("{file} is damaged"))),
            }
        })
        .await
    }

    /// Removes a blob if it exists, and returns when that is durable.
    ///
    /// # Errors
    /// Fails for an invalid name, or if the disk fails.
    pub async fn remove(&self, name: &str) -> io::Result<()> {
        let file = file_of(name)?;
        self.in_turn(async move |files| {
            files.remove(&file)?;
            files.sync_directory().await
        })
        .await
    }

    /// Returns the names of all blobs.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn names(&self) -> io::Result<BTreeSet<String>> {
        let files = self.in_turn(async |files| files.list()).await?;
        Ok(files.iter().filter_map(|file| file.strip_suffix(EXTENSION)).map(str::to_owned).collect())
    }

    /// Runs `work` after all earlier calls, and to its end even if the caller leaves.
    async fn in_turn<T, F>(&self, work: impl FnOnce(Arc<dyn Files>) -> F) -> io::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        let turn = Arc::clone(&self.files).lock_owned().await;
        let work = work(Arc::clone(&turn));
        let (done, result) = oneshot::channel();
        self.runtime.spawn_thread("blobs", async move {
            let _ = done.send(work.await);
            drop(turn);
        });
        result.await.map_err(io::Error::other)?
    }
}

impl Storage for Blobs {
    fn load(&self, name: &str) -> BoxFuture<io::Result<Option<Bytes>>> {
        let (blobs, name) = (self.clone(), format!("crdt:{name}"));
        Box::pin(async move { blobs.load(&name).await })
    }

    fn save(&self, name: &str, bytes: Bytes) -> BoxFuture<io::Result<()>> {
        let (blobs, name) = (self.clone(), format!("crdt:{name}"));
        Box::pin(async move { blobs.save(&name, bytes).await })
    }
}

fn file_of(name: &str) -> io::Result<String> {
    // Some file systems would give `a` and `A` one file.
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b':');
    if !(1..=NAME_SIZE_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        let rule = format!(
            "the name of a blob has 1 to {NAME_SIZE_MAX} lowercase ASCII letters, digits, `-`, `_`, `.` and `:`"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, rule));
    }
    Ok(format!("{name}{EXTENSION}"))
}

impl fmt::Debug for Blobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Blobs")
    }
}
