//! Lists keys as files in folders, without I/O. The command `list --depth` and the HTTP port both use it.
//!
//! Each page begins behind the last folder, and its limit follows the number of entries that the page before it gave.
//! So a listing costs in proportion to its entries, however many keys its folders have.

use bytes::Bytes;

use crate::api::{Item, KeyRange, PAGE_KEYS_MAX, ReadReply, ReadRequest};

/// Rule that groups keys into folders.
#[derive(Clone, Copy, Debug)]
pub struct Folders {
    /// Size in bytes of the prefix that is listed. Its separators do not count.
    pub prefix_size: usize,
    /// Byte that ends the name of a folder.
    pub separator: u8,
    /// Number of separators that a folder's name has after the prefix, from 1.
    pub depth: usize,
}

/// Key that is in no folder, or a folder with its first key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FolderEntry {
    /// Name of the folder, which ends with the separator.
    pub folder: Option<Bytes>,
    /// The key, or the first one in the folder.
    pub item: Item,
}

impl Folders {
    /// Limit of the first page, and number of keys that a page may read for each entry of the page before it.
    pub const KEYS_PER_ENTRY: u32 = 16;

    /// Takes the items of a page. Returns its entries, and the request for the next page.
    pub fn group(
        &self,
        request: &ReadRequest,
        page: &mut ReadReply,
    ) -> (Vec<FolderEntry>, Option<ReadRequest>) {
        let entry = |item: Item| FolderEntry { folder: self.folder_of(&item.key), item };
        let mut entries: Vec<_> = page.items.drain(..).map(entry).collect();
        entries.dedup_by(|later, earlier| later.folder.is_some() && later.folder == earlier.folder);

        let next = request.next(page).and_then(|next| after(&entries, next));
        (entries, next)
    }

    fn folder_of(&self, key: &Bytes) -> Option<Bytes> {
        let bytes = key.iter().enumerate().skip(self.prefix_size);
        let (end, _) = bytes.filter(|(_, byte)| **byte == self.separator).nth(self.depth - 1)?;
        Some(key.slice(..=end))
    }
}

/// Moves a request behind the last folder of `entries`. Returns `None` if no key of its range is left.
fn after(entries: &[FolderEntry], mut next: ReadRequest) -> Option<ReadRequest> {
    if let Some(FolderEntry { folder: Some(folder), .. }) = entries.last()
        && next.keys.from.starts_with(folder)
    {
        next.keys.from = KeyRange::of_prefix(folder.clone()).to?;
    }
    let count = u32::try_from(entries.len().max(1)).unwrap_or(u32::MAX);
    next.limit = count.saturating_mul(Folders::KEYS_PER_ENTRY).min(PAGE_KEYS_MAX);
    next.keys.contains(&next.keys.from).then_some(next)
}
