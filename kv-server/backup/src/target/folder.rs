//! Folder as a target. It may be on a network file system that hangs, so each operation has a thread of its own.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rpc_core::runtime::Runtime;
use tokio::sync::Semaphore;

use super::{Listing, Object, Reply, Target};

/// Folder with a file for each object. It is created with the first one.
pub struct Folder {
    runtime: Runtime,
    top: PathBuf,
    /// Limits the threads, and so the memory, that operations which never return can take.
    threads: Arc<Semaphore>,
}

impl Folder {
    /// Creates the target. It does not touch the folder yet.
    pub fn new(runtime: Runtime, top: PathBuf) -> Self {
        Self { runtime, top, threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    fn on_thread<T: Send + 'static>(
        &self,
        name: &str,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Reply<'_, T> {
        let path = self.top.join(name);
        Box::pin(async move {
            let permit = Arc::clone(&self.threads).acquire_owned().await.map_err(io::Error::other)?;
            let result = self.runtime.on_thread("backup folder", move || {
                let _permit = permit;
                let named =
                    |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
                operation(&path).map_err(named)
            });
            result.await.ok_or_else(|| io::Error::other("no thread can be started"))?
        })
    }
}

impl Target for Folder {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> Reply<'a, ()> {
        self.on_thread(name, move |path| write(path, &content))
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Reply<'a, Bytes> {
        self.on_thread(name, move |path| {
            let mut file = File::open(path)?;
            file.seek(SeekFrom::Start(range.start))?;
            let mut content = Vec::new();
            file.take(range.end.saturating_sub(range.start)).read_to_end(&mut content)?;
            Ok(content.into())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Reply<'a, Listing> {
        self.on_thread(folder, |path| Ok(unless_absent(list(path))?.unwrap_or_default()))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Reply<'a, ()> {
        let is_nested = name.contains('/');
        self.on_thread(name, move |path| {
            unless_absent(fs::remove_file(path))?;
            if is_nested {
                // This fails as long as there are other files.
                let _ = fs::remove_dir(parent(path));
            }
            Ok(())
        })
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.top.display().fmt(f)
    }
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    create_folder(parent(path))?;
    // After a crash, this file counts as a leftover of its piece, and is removed with it.
    let partial = path.with_added_extension("partial");
    let written = File::create(&partial).and_then(|mut file| {
        file.write_all(content)?;
        file.sync_all()
    });
    if let Err(error) = written {
        // On a full disk, it would keep its space.
        let _ = fs::remove_file(&partial);
        return Err(error);
    }
    fs::rename(&partial, path)?;
    File::open(parent(path))?.sync_all()
}

/// Creates a folder and those above it, durably.
fn create_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    create_folder(parent(folder))?;
    match fs::create_dir(folder) {
        Err(_) if folder.is_file() => Err(io::ErrorKind::NotADirectory.into()),
        Err(error) if !folder.is_dir() => Err(error),
        _ => File::open(parent(folder))?.sync_all(),
    }
}

fn list(folder: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        match unless_absent(fs::metadata(entry.path()))? {
            Some(metadata) if metadata.is_dir() => listing.folders.push(name),
            Some(metadata) => listing.objects.push(Object { name, size: metadata.len() }),
            // It was renamed or removed meanwhile.
            None => {}
        }
    }
    Ok(listing)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| *parent != Path::new("")).unwrap_or_else(|| Path::new("."))
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

const THREADS_MAX: usize = 4;
