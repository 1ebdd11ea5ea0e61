//! Kinds of files that people give as a snapshot, and the removal of gzip and zip around one.

use std::fs::File;
use std::io::{self, Read, Write};

use flate2::read::{DeflateDecoder, MultiGzDecoder};
use rawzip::{CompressionMethod, FileReader, ZipArchive, ZipArchiveEntryWayfinder};

/// Kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Snapshot of `kv-client snapshot save`.
    Own,
    /// Snapshot or database of etcd.
    Etcd,
    Gzip,
    Zip,
    /// Format that the program with this name unpacks.
    Packed(&'static str),
    Unknown,
}

impl Kind {
    /// Number of bytes at the beginning of a file that tell its kind.
    pub(super) const BEGIN_SIZE: u64 = 512;

    /// Returns the kind of the file that begins with these bytes.
    pub(super) fn of(begin: &[u8]) -> Self {
        let has_mark =
            |offset: usize, mark: &[u8]| begin.get(offset..).is_some_and(|it| it.starts_with(mark));
        MARKS.into_iter().find(|(offset, mark, _)| has_mark(*offset, mark)).map_or(Self::Unknown, |it| it.2)
    }
}

/// Offsets at which files have a mark, with the mark and their kind.
const MARKS: [(usize, &[u8], Kind); 9] = [
    (0, b"raftsnp", Kind::Own),
    (16, b"\xed\xda\x0c\xed", Kind::Etcd),
    (0, b"\x1f\x8b", Kind::Gzip),
    (0, b"PK\x03\x04", Kind::Zip),
    (0, b"\x28\xb5\x2f\xfd", Kind::Packed("zstd")),
    (0, b"\xfd7zXZ\0", Kind::Packed("xz")),
    (0, b"BZh", Kind::Packed("bzip2")),
    (0, b"\x04\x22\x4d\x18", Kind::Packed("lz4")),
    (257, b"ustar", Kind::Packed("tar")),
];

/// Content of a file of gzip.
pub(super) struct Gunzip<R>(MultiGzDecoder<R>);

impl<R: Read> Gunzip<R> {
    pub(super) fn new(compressed: R) -> Self {
        Self(MultiGzDecoder::new(compressed))
    }
}

impl<R: Read> Read for Gunzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| unpacking_error("gzip", error))
    }
}

/// Copies the one snapshot in a zip archive to `out`. Other files may be beside it, as in the backups of Rancher.
pub(super) fn unzip(archive: File, out: &mut impl Write) -> io::Result<()> {
    let mut buffer = vec![0; rawzip::MAX_CENTRAL_DIRECTORY_RECORD_SIZE];
    let archive = ZipArchive::from_file(archive, &mut buffer).map_err(damaged_zip)?;
    let mut found: Option<(String, Entry)> = None;
    let mut headers = archive.entries(&mut buffer);
    while let Some(header) = headers.next_entry().map_err(damaged_zip)? {
        if header.is_dir() {
            continue;
        }
        let method = header.compression_method();
        if header.flags().is_encrypted()
            || ![CompressionMethod::STORE, CompressionMethod::DEFLATE].contains(&method)
        {
            return Err(io::Error::other(
                "it is encrypted, or not compressed by deflate: unpack it first with unzip",
            ));
        }
        let entry = Entry { place: header.wayfinder(), is_deflated: method == CompressionMethod::DEFLATE };
        let mut begin = Vec::new();
        entry.copy(&archive, Kind::BEGIN_SIZE, &mut begin)?;
        if !matches!(Kind::of(&begin), Kind::Own | Kind::Etcd | Kind::Gzip) {
            continue;
        }
        let name = header.file_path().as_ref().escape_ascii().to_string();
        if let Some((first, _)) = &found {
            let what = format!(
                "it has several snapshots, such as {first} and {name}: unpack the right one with unzip"
            );
            return Err(io::Error::other(what));
        }
        found = Some((name, entry));
    }
    let (_, entry) = found.ok_or_else(|| io::Error::other("it is a zip archive without a snapshot"))?;
    entry.copy(&archive, u64::MAX, out)
}

/// File in a zip archive.
#[derive(Clone, Copy)]
struct Entry {
    place: ZipArchiveEntryWayfinder,
    is_deflated: bool,
}

impl Entry {
    /// Copies at most `size_max` bytes. The checksum is compared if the end is among them.
    fn copy(self, archive: &ZipArchive<FileReader>, size_max: u64, out: &mut impl Write) -> io::Result<()> {
        let entry = archive.get_entry(self.place).map_err(damaged_zip)?;
        let content: Box<dyn Read + '_> = match self.is_deflated {
            true => Box::new(DeflateDecoder::new(entry.reader())),
            false => Box::new(entry.reader()),
        };
        let copied = io::copy(&mut entry.verifying_reader(content).take(size_max), out);
        copied.map(drop).map_err(|error| unpacking_error("zip", error))
    }
}

/// Says that the packed data is damaged, unless the error is one of the system, such as a full disk.
fn unpacking_error(format: &str, error: io::Error) -> io::Error {
    if error.raw_os_error().is_some() {
        return error;
    }
    io::Error::new(io::ErrorKind::InvalidData, format!("its {format} data is damaged or incomplete: {error}"))
}

fn damaged_zip(error: rawzip::Error) -> io::Error {
    unpacking_error("zip", io::Error::other(error))
}
