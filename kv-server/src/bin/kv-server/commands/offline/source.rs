//! Snapshot that a command reads: a file or a pipe, which may be packed.

use std::fs::File;
use std::io::{self, Cursor, IsTerminal as _, Read, Seek as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use super::unpack::{Gunzip, Kind, unzip};
use crate::process::exit::Exit;

/// Open snapshot, without what was packed around it.
pub(super) struct Source {
    /// Path for messages, or `stdin`.
    pub(super) name: PathBuf,
    /// It is a snapshot or a database of etcd.
    pub(super) is_etcd: bool,
    content: Content,
    /// Folder for copies.
    scratch: PathBuf,
}

/// Bytes, from their beginning.
enum Content {
    File(File),
    /// Bytes that can be read only once.
    Stream(Box<dyn Read + Send>),
}

impl Source {
    /// Opens a snapshot; `-` stands for stdin. Refuses what certainly is none. Copies are made on the disk of
    /// `scratch`, which need not exist yet. They have no name, so they are gone when this process ends.
    pub(super) fn open(path: &Path, scratch: &Path) -> Result<Self, Exit> {
        let is_stdin = path.as_os_str() == "-";
        let name = if is_stdin { Path::new("stdin") } else { path };
        let scratch = scratch.ancestors().find(|folder| folder.is_dir()).unwrap_or_else(|| Path::new("."));
        let opened = if is_stdin { stdin() } else { File::open(path) };
        let opened = opened.and_then(Content::of).and_then(|content| Self::unpack(name, content, scratch));
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => failed(name, io::Error::other("there is no such file")),
            _ => failed(name, error),
        })
    }

    fn unpack(name: &Path, mut content: Content, scratch: &Path) -> io::Result<Self> {
        for _ in 0..=LAYERS_MAX {
            let kind;
            (kind, content) = content.kind()?;
            content = match kind {
                Kind::Gzip => Content::Stream(Box::new(Gunzip::new(content.into_reader()))),
                Kind::Zip => {
                    let archive = content.into_file(scratch)?;
                    Content::File(copy_in(scratch, |copy| unzip(archive, copy))?)
                }
                Kind::Packed(program) => {
                    return Err(io::Error::other(format!("it is packed: unpack it first with {program}")));
                }
                // The reader of our own snapshots says what is wrong with an unknown file.
                Kind::Own | Kind::Etcd | Kind::Unknown => {
                    let is_etcd = kind == Kind::Etcd;
                    return Ok(Self { name: name.to_owned(), is_etcd, content, scratch: scratch.to_owned() });
                }
            };
        }
        Err(io::Error::other(format!("it is packed more than {LAYERS_MAX} times")))
    }

    /// Returns the snapshot for one pass, which needs no copy.
    pub(super) fn into_reader(self) -> Box<dyn Read + Send> {
        self.content.into_reader()
    }

    /// Returns the snapshot as a file. Copies it if it is not one.
    pub(super) fn into_file(self) -> Result<File, Exit> {
        self.content.into_file(&self.scratch).map_err(|error| failed(&self.name, error))
    }
}

impl Content {
    fn of(mut file: File) -> io::Result<Self> {
        let kind = file.metadata()?.file_type();
        if kind.is_dir() {
            return Err(io::Error::other("this is not a file"));
        }
        // A script may have read the beginning of the file that is its stdin.
        if kind.is_file() && file.stream_position()? == 0 {
            return Ok(Self::File(file));
        }
        Ok(Self::Stream(Box::new(file)))
    }

    /// Returns the kind of the bytes, and all of them again.
    fn kind(self) -> io::Result<(Kind, Self)> {
        let mut begin = Vec::new();
        match self {
            Self::File(mut file) => {
                file.by_ref().take(Kind::BEGIN_SIZE).read_to_end(&mut begin)?;
                file.rewind()?;
                Ok((Kind::of(&begin), Self::File(file)))
            }
            Self::Stream(mut stream) => {
                stream.by_ref().take(Kind::BEGIN_SIZE).read_to_end(&mut begin)?;
                Ok((Kind::of(&begin), Self::Stream(Box::new(Cursor::new(begin).chain(stream)))))
            }
        }
    }

    fn into_reader(self) -> Box<dyn Read + Send> {
        match self {
            Self::File(file) => Box::new(file),
            Self::Stream(stream) => stream,
        }
    }

    fn into_file(self, scratch: &Path) -> io::Result<File> {
        match self {
            Self::File(file) => Ok(file),
            Self::Stream(mut stream) => copy_in(scratch, |copy| io::copy(&mut stream, copy).map(drop)),
        }
    }
}

/// Returns a file in `folder` with what `write` has written to it.
fn copy_in(folder: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
    let copied = tempfile::tempfile_in(folder).and_then(|mut copy| {
        write(&mut copy)?;
        copy.rewind()?;
        Ok(copy)
    });
    copied.map_err(|error| match error.kind() {
        // These are about the content.
        io::ErrorKind::InvalidData | io::ErrorKind::Other => error,
        _ => io::Error::other(format!("cannot be copied to the disk of {}: {error}", folder.display())),
    })
}

/// Returns the error for the snapshot with this name.
pub(super) fn failed(name: &Path, error: io::Error) -> Exit {
    Exit::File { file: name.to_owned(), error }
}

fn stdin() -> io::Result<File> {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        return Err(io::Error::other("it is a terminal: redirect a file or a pipe to it"));
    }
    stdin.as_fd().try_clone_to_owned().map(File::from)
}

/// Maximum number of archives around a snapshot. An archive can contain itself.
const LAYERS_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::{DeflateEncoder, GzEncoder};
    use rawzip::{CompressionMethod, ZipArchiveWriter};

    use super::*;

    const SNAPSHOT: &[u8] = b"raftsnp and the rest of a snapshot";

    fn gzip(content: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    fn zip(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut archive = ZipArchiveWriter::new(Vec::new());
        for (name, content) in files {
            let file = archive.new_file(*name).compression_method(CompressionMethod::DEFLATE);
            let (mut entry, config) = file.start().unwrap();
            let mut writer = config.wrap(DeflateEncoder::new(&mut entry, Compression::none()));
            writer.write_all(content).unwrap();
            let (encoder, descriptor) = writer.finish().unwrap();
            encoder.finish().unwrap();
            entry.finish(descriptor).unwrap();
        }
        archive.finish().unwrap()
    }

    /// Returns the snapshot in these bytes, or the error. It must be the same for a file and a pipe.
    fn unpacked(bytes: &[u8]) -> Result<Vec<u8>, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("backup");
        fs::write(&path, bytes).unwrap();
        let pipe = Content::Stream(Box::new(Cursor::new(bytes.to_vec())));
        let pipe = Source::unpack(&path, pipe, folder.path()).map_err(|error| failed(&path, error));
        let [from_file, from_pipe] =
            [Source::open(&path, &folder.path().join("not/there/yet")), pipe].map(|source| {
                let mut content = Vec::new();
                let mut file = source.and_then(Source::into_file).map_err(|exit| exit.to_string())?;
                file.read_to_end(&mut content).unwrap();
                Ok(content)
            });
        assert_eq!(from_file, from_pipe);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "copies have no name");
        from_file
    }

    #[test]
    fn a_snapshot_is_found_in_gzip_and_zip() {
        let (first, second) = SNAPSHOT.split_at(10);
        for packed in [
            SNAPSHOT.to_vec(),
            gzip(SNAPSHOT),
            [gzip(first), gzip(second)].concat(),
            zip(&[("state.json", b"{}"), ("backup/snapshot", SNAPSHOT), ("empty", b"")]),
            gzip(&zip(&[("snapshot.gz", &gzip(SNAPSHOT))])),
        ] {
            assert_eq!(unpacked(&packed).unwrap(), SNAPSHOT);
        }
        assert_eq!(unpacked(b"").unwrap(), b"");
    }

    #[test]
    fn only_a_damaged_archive_is_called_damaged() {
        let mut flipped = zip(&[("a", SNAPSHOT)]);
        let place = flipped.windows(4).position(|window| window == b"rest").unwrap();
        flipped[place] ^= 1;
        let tar = [&[0; 257][..], b"ustar"].concat();
        for (bytes, part) in [
            (gzip(SNAPSHOT)[..30].to_vec(), "its gzip data is damaged or incomplete"),
            (zip(&[("a", SNAPSHOT)])[..80].to_vec(), "its zip data is damaged or incomplete"),
            (flipped, "its zip data is damaged or incomplete"),
            (zip(&[("a", SNAPSHOT), ("b", SNAPSHOT)]), "several snapshots, such as a and b"),
            (zip(&[("a", b"text")]), "without a snapshot"),
            (gzip(&tar), "unpack it first with tar"),
            (b"\x28\xb5\x2f\xfd".to_vec(), "unpack it first with zstd"),
            (gzip(&gzip(&gzip(&gzip(SNAPSHOT)))), "packed more than 3 times"),
        ] {
            let said = unpacked(&bytes).unwrap_err();
            assert!(said.contains(part) && said.contains("damaged") == part.contains("damaged"), "{said}");
        }
    }

    #[test]
    fn what_is_no_file_is_named_before_it_is_called_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let refused = |path: &Path| Source::open(path, folder.path()).err().unwrap().to_string();
        assert!(refused(&folder.path().join("backup")).ends_with("backup: there is no such file"));
        assert!(refused(folder.path()).ends_with(": this is not a file"));
    }
}
