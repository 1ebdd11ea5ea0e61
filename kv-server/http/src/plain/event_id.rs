//! Ids of server-sent events. This module has no I/O.
//!
//! An id is the revision of the event and the cluster, as in `5-2d145e95cfb4cb66a985f77bc5f083a8`. A client
//! that connects again sends the last one, perhaps to a cluster that took the place of the first one and has
//! other changes under the same revisions. A plain revision stands for the present cluster.

use kv_client::api::At;

/// Returns the id of the last event at a revision.
pub(super) fn text(revision: u64, cluster: u128) -> String {
    format!("{revision}-{cluster:032x}")
}

/// Parses an id, or a plain revision.
pub(super) fn parse(text: &str) -> Option<At> {
    let (revision, cluster) = match text.split_once('-') {
        Some((revision, cluster)) => (revision, Some(u128::from_str_radix(cluster, 16).ok()?)),
        None => (text, None),
    };
    Some(At { cluster, revision: revision.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_a_revision_and_its_cluster() {
        let at = At { cluster: Some(0x2d), revision: 5 };
        assert_eq!(text(5, 0x2d), "5-0000000000000000000000000000002d");
        assert_eq!(parse(&text(5, 0x2d)), Some(at));
        assert_eq!(parse("5"), Some(At { cluster: None, ..at }));
        for bad in ["", "x", "-5", "5-", "5-x", "5-1-1", "-"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
