//! Target together with its keys. Each operation has a time limit, and is repeated a few times.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rpc_core::runtime::Runtime;

use crate::error::Error;
use crate::format::name::Series;
use crate::format::origin::Content;
use crate::format::seal::{Keys, SALT_SIZE};
use crate::target::{Listing, OBJECT_SIZE_MAX, Target};

/// Encrypted objects in a target. Cheap to clone. It is displayed as its target.
#[derive(Clone)]
pub struct Archive {
    pub(crate) runtime: Runtime,
    target: Arc<dyn Target>,
    keys: Arc<Keys>,
    uploaded_size: Arc<AtomicU64>,
    charge: Arc<dyn Fn(u64) -> MemoryCharge + Send + Sync>,
    pub(crate) downloads_max: usize,
    pub(crate) segments_max: usize,
}

/// Memory of a listing or a buffer, which is given back when this is dropped.
pub type MemoryCharge = Arc<dyn fmt::Debug + Send + Sync>;

/// Content of an object, which is charged as long as any record shares it.
struct Charged {
    content: Bytes,
    _memory: MemoryCharge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Archive {
    /// Creates the archive. It does not contact the target yet.
    pub fn new(runtime: Runtime, target: Arc<dyn Target>, keys: Keys) -> Self {
        Self {
            runtime,
            target,
            keys: Arc::new(keys),
            uploaded_size: Arc::default(),
            charge: Arc::new(|_| Arc::new(())),
            downloads_max: DOWNLOADS_MAX,
            segments_max: usize::MAX,
        }
    }

    /// Lets `charge` account for the bytes of memory that catalogues and parts take. It cannot refuse them.
    pub fn charging(self, charge: impl Fn(u64) -> MemoryCharge + Send + Sync + 'static) -> Self {
        Self { charge: Arc::new(charge), ..self }
    }

    /// Limits the parts that a reader downloads at once to about `size` bytes.
    pub fn reading_ahead(self, size: usize) -> Self {
        Self { downloads_max: (size / PART_SIZE_FULL).clamp(1, DOWNLOADS_MAX), ..self }
    }

    /// Lets catalogues list about `count` of the newest segments one by one, and the others as runs. Longer chains cannot be read.
    pub fn listing_at_most(self, count: usize) -> Self {
        Self { segments_max: count, ..self }
    }

    /// Charges `size` bytes of memory.
    pub fn charge(&self, size: usize) -> MemoryCharge {
        (self.charge)(size as u64)
    }

    /// Returns the keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Returns the number of bytes that were uploaded and verified.
    pub fn uploaded_size(&self) -> u64 {
        self.uploaded_size.load(Ordering::Relaxed)
    }

    /// Returns the series in the target, ascending.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn series(&self) -> io::Result<Vec<Series>> {
        let mut series: Vec<_> =
            self.list("").await?.folders.iter().filter_map(|it| Series::parse(it)).collect();
        series.sort_unstable();
        Ok(series)
    }

    /// Returns the series of a cluster, ascending.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn series_of(&self, cluster: u128) -> io::Result<Vec<Series>> {
        let mut series = self.series().await?;
        series.retain(|series| series.cluster == cluster);
        Ok(series)
    }

    /// Encrypts and uploads an object, then reads it back and compares it.
    pub(crate) async fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        // The object exists twice while it is sealed, and again when it is read back. LZ4 asks for a tenth more.
        let _memory = self.charge(2 * content.len() + content.len() / 8);
        let mut salt = [0; SALT_SIZE];
        self.runtime.fill_random(&mut salt);
        let object = &self.keys.seal(name, &salt, content);
        assert!(object.len() <= OBJECT_SIZE_MAX, "a part has {} bytes", object.len());
        let size = object.len() as u64;
        let upload = || async {
            self.target.put(name, object.clone()).await?;
            // One more byte shows an object that is too long.
            if self.target.get(name, 0..size + 1).await? != *object {
                return Err(io::Error::other(format!("{name} differs from what was uploaded")));
            }
            Ok(())
        };
        self.attempt(time_limit(2 * size), upload).await?;
        self.uploaded_size.fetch_add(size, Ordering::Relaxed);
        Ok(())
    }

    /// Downloads and decrypts an object of this size.
    pub(crate) async fn get(&self, name: &str, size: u64, key_id: &str) -> Result<Content, Error> {
        if !(1..=OBJECT_SIZE_MAX as u64).contains(&size) {
            return Err(Error::damaged(name, "is damaged"));
        }
        // The object is decrypted in a copy.
        let _memory = self.charge(2 * size as usize);
        match self.attempt(time_limit(size), || self.target.get(name, 0..size)).await {
            Ok(object) => {
                let content = self.keys.open(name, key_id, &object)?;
                let charged = Charged { _memory: self.charge(content.len()), content };
                Content::decode(Bytes::from_owner(charged))
                    .ok_or_else(|| Error::newer(name, "an unknown header"))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Error::damaged(name, "is missing")),
            Err(error) if matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::NotConnected) => {
                Err(Error::Target(error))
            }
            Err(error) => Err(Error::Unreadable { object: name.to_owned(), error }),
        }
    }

    /// Reads the first byte of an object.
    pub(crate) async fn probe(&self, name: &str) -> io::Result<()> {
        self.attempt(time_limit(0), || self.target.get(name, 0..1)).await.map(drop)
    }

    pub(crate) async fn list(&self, folder: &str) -> io::Result<Listing> {
        self.attempt(LIST_TIME_MAX, || self.target.list(folder)).await
    }

    pub(crate) async fn delete(&self, name: &str) -> io::Result<()> {
        self.attempt(time_limit(0), || self.target.delete(name)).await
    }

    async fn attempt<T, F>(&self, time_max: Duration, operation: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let mut pauses = PAUSES.into_iter();
        loop {
            let Ok(result) = self.runtime.timeout(time_max, operation()).await else {
                let reason = format!("{self} did not answer within {} s", time_max.as_secs());
                return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
            };
            match (result, pauses.next()) {
                (Err(_), Some(pause)) => self.runtime.sleep(pause).await,
                (result, _) => return result,
            }
        }
    }
}

impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.target.fmt(f)
    }
}

/// Returns the time limit for a transfer of `size` bytes.
fn time_limit(size: u64) -> Duration {
    Duration::from_secs(15 + size / BYTES_PER_SECOND_MIN)
}

/// Size in bytes of the records at which a part ends.
pub(crate) const PART_SIZE_FULL: usize = 2 * 1024 * 1024;
/// Number of parts that a reader downloads at once. Most segments are small, so the round trips dominate.
const DOWNLOADS_MAX: usize = 8;
/// Speed below which a target counts as dead.
const BYTES_PER_SECOND_MIN: u64 = 16 * 1024;
const LIST_TIME_MAX: Duration = Duration::from_secs(30);
/// Pauses before the repetitions of an operation that has failed.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
