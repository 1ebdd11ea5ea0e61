//! Files with several documents, as Spring has them for its profiles.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use bytes::Bytes;

use super::content::Content;

/// Document that is not empty.
pub(super) struct Document<T> {
    pub(super) first_line: usize,
    pub(super) body: T,
}

/// Reads the documents with the numbers `chosen`, from 1, or the only one. A later one overrides the keys of earlier ones.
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
        if !earlier.is_empty() {
            let overridden: BTreeSet<Bytes> = content.pairs.iter().map(|pair| pair.key.clone()).collect();
            content.pairs.extend(earlier.into_iter().filter(|pair| !overridden.contains(&pair.key)));
        }
    }
    Ok(())
}
