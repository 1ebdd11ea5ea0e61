//! The source and the target of `cp` and `mv`.

use bytes::Bytes;
use kv_client::api::KeyRange;

use crate::cli::transfer::formats::quoted;

/// Two keys, or two prefixes.
#[derive(Debug)]
pub(super) struct Names {
    pub(super) source: Bytes,
    pub(super) target: Bytes,
    pub(super) are_prefixes: bool,
}

impl Names {
    /// Returns the names, or a sentence about their mistake.
    pub(super) fn new(source: Bytes, target: Bytes, are_prefixes: bool) -> Result<Self, String> {
        // A script whose variable is not set must not rename everything.
        if source.is_empty() || target.is_empty() {
            return Err("neither the source nor the target may be empty".to_owned());
        }
        if source == target {
            return Err("the source and the target are the same".to_owned());
        }
        if are_prefixes && source.ends_with(b"/") && target.last().is_some_and(u8::is_ascii_alphanumeric) {
            let joined = |prefix: &[u8]| quoted([prefix, b"key"].concat());
            return Err(format!(
                "{} would become {}: end the target with `/` too",
                joined(&source),
                joined(&target)
            ));
        }
        if are_prefixes && target.ends_with(b"/") && source.last().is_some_and(u8::is_ascii_alphanumeric) {
            let joined = |prefix: &[u8]| quoted([prefix, b"/key"].concat());
            return Err(format!(
                "{} would become {}: end the source with `/` too",
                joined(&source),
                joined(&target)
            ));
        }
        if !are_prefixes && target.ends_with(b"/") && !source.ends_with(b"/") {
            return Err(format!("{} looks like a directory: give the whole new key", quoted(target)));
        }
        Ok(Self { source, target, are_prefixes })
    }

    pub(super) fn sources(&self) -> KeyRange {
        let source = self.source.clone();
        if self.are_prefixes { KeyRange::of_prefix(source) } else { KeyRange::of_key(source) }
    }

    /// Returns the new name of a key among [`Names::sources`]. New names are in the same order as the old ones.
    pub(super) fn target_of(&self, key: &[u8]) -> Bytes {
        [&self.target[..], key.strip_prefix(&self.source[..]).unwrap_or_default()].concat().into()
    }
}
