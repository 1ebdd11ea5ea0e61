//! Files with several documents, as Spring has them for its profiles.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use bytes::Bytes;

use super::content::{Content, Pair};

/// Document that is not empty.
pub(super) struct Document<T> {
    pub(super) first_line: usize,
    pub(super) body: T,
}

/// Reads the documents with the numbers `chosen`, from 1, or the only one. A later one overrides the keys of earlier ones,
/// and replaces their lists as a whole.
pub(super) fn read<T>(
    documents: &[Document<T>],
    chosen: &[usize],
    content: &mut Content,
    read_one: impl Fn(&Document<T>, &mut Content) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let count = documents.len();
    let chosen = match (chosen, documents) {
        ([], [_, second, ..]) => bail!(
            "line {}: a second document begins; choose among the {count} with --document, as in --document 1,2",
            second.first_line
        ),
        ([], [_]) => &[1],
        _ => chosen,
    };

    for number in chosen {
        ensure!((1..=count).contains(number), "it has no document {number}, but {count}");
        let earlier = std::mem::take(&mut content.pairs);
        read_one(&documents[number - 1], content)?;
        if chosen.len() > 1 {
            add_indexed_lists(content)?;
            let setting = |pair: &Pair| setting_of(&pair.key, &content.lists);
            let overridden: BTreeSet<Bytes> = content.pairs.iter().map(setting).collect();
            content.pairs.extend(earlier.into_iter().filter(|pair| !overridden.contains(&setting(pair))));
        }
    }
    Ok(())
}

/// Records the lists that are written as `hosts[0]`, `hosts[1]`. Without `[0]` it is a map, such as `pages[404]`.
fn add_indexed_lists(content: &mut Content) -> anyhow::Result<()> {
    for index in 0..content.pairs.len() {
        let key = content.pairs[index].key.clone();
        if let Some(offset) = key.windows(3).position(|window| window == b"[0]") {
            content.add_list(&key[..=offset])?;
        }
    }
    Ok(())
}

/// Returns the name of the outermost list that has this key as an item, or else the key.
fn setting_of(key: &Bytes, lists: &BTreeSet<Bytes>) -> Bytes {
    let ends_name = |offset: &usize| matches!(key[*offset], b'/' | b'[') && lists.contains(&key[..=*offset]);
    key.slice(..(0..key.len()).find(ends_name).unwrap_or(key.len()))
}
