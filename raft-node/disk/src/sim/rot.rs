//! Changes of files that no write has made. The node may be running.

use super::SimDisk;
use super::files::{Content, FilesState};

impl SimDisk {
    /// Inverts the bits `mask` in each occurrence of `marker` in the files. The mask begins `lead` bytes before
    /// the marker.
    pub fn rot_at(&self, marker: &[u8], lead: usize, mask: &[u8]) {
        self.each_folder(|files| {
            for content in files.contents.values_mut() {
                let windows = content.bytes.windows(marker.len()).enumerate();
                let found: Vec<usize> = windows.filter(|(_, it)| *it == marker).map(|(at, _)| at).collect();
                for at in found {
                    invert(content, at.saturating_sub(lead), mask);
                }
            }
        });
    }

    /// Flips a bit in a byte other than zero, in any file. Returns the name of the file.
    pub fn rot_anywhere(&self) -> Option<String> {
        let mut random = self.lock().random.fork();
        let mut names = Vec::new();
        self.each_folder(|files| names.extend(files.names.keys().cloned()));
        let name = names.get(random.below(names.len().max(1) as u64) as usize)?;
        self.each_folder(|files| {
            let Ok(content) = files.content(name) else { return };
            let written: Vec<usize> = (0..content.bytes.len()).filter(|at| content.bytes[*at] != 0).collect();
            if let Some(at) = written.get(random.below(written.len().max(1) as u64) as usize) {
                invert(content, *at, &[1 << random.below(8)]);
            }
        });
        Some(name.clone())
    }

    /// Removes the files whose names begin with `prefix`.
    pub fn delete_files(&self, prefix: &str) {
        self.each_folder(|files| {
            for name in files.names.clone().keys().filter(|name| name.starts_with(prefix)) {
                files.remove(name);
            }
        });
    }

    fn each_folder(&self, mut change: impl FnMut(&mut FilesState)) {
        let mut state = self.lock();
        if let Some(journaled) = &state.journaled {
            journaled.change_files(&mut change);
        }
        change(&mut state.files);
    }
}

fn invert(content: &mut Content, offset: usize, mask: &[u8]) {
    for bytes in [&mut content.bytes, &mut content.durable_bytes] {
        for (byte, mask) in bytes.iter_mut().skip(offset).zip(mask) {
            *byte ^= mask;
        }
    }
}
