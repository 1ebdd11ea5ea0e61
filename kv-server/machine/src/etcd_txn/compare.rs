//! Comparisons of transactions.
//!
//! A comparison may cover millions of keys, and no other work is done while an entry is applied. So the node that
//! proposes a transaction makes such comparisons first, in many short turns, and adds their results to the command
//! ([`Checked`]). Applying it then visits only the keys that have changed since.

use std::cmp::Ordering;
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv_client_protocol::api::{KeyRange, Relation};
use raft_node::machine::VersionsRead;

use crate::keys;
use crate::txn::{Checked, Compare, Target, is_one_key};
use crate::walk::{Effort, VALUE_COST, Visited, Walked, walk};

/// Returns whether the work of a comparison is bounded by its own size.
pub fn is_cheap(compare: &Compare) -> bool {
    // An equality reads only a value that is as long as the expected one.
    is_one_key(&compare.keys) && (is_equality(compare) || !matches!(compare.target, Target::Value(_)))
}

/// Breaks unless a comparison holds for a key.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn visit(
    rows: &dyn VersionsRead,
    compare: &Compare,
    key: Visited<'_>,
    effort: &mut Effort,
) -> io::Result<ControlFlow<()>> {
    let version = key.version;
    let order = match &compare.target {
        Target::Version(expected) => version.number.cast_signed().cmp(expected),
        Target::Created(expected) => version.created.cast_signed().cmp(expected),
        Target::Modified(expected) => version.revision.cast_signed().cmp(expected),
        Target::Lease(expected) => version.tag.cast_signed().cmp(expected),
        Target::Value(expected) if is_equality(compare) && version.size as usize != expected.len() => {
            (version.size as usize).cmp(&expected.len())
        }
        Target::Value(expected) => key.read(rows, effort)?.cmp(expected),
    };
    Ok(if accepts(compare.relation, order) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
}

/// Returns whether a comparison holds for a range without keys.
pub fn holds_if_empty(compare: &Compare) -> bool {
    match &compare.target {
        Target::Version(expected)
        | Target::Created(expected)
        | Target::Modified(expected)
        | Target::Lease(expected) => accepts(compare.relation, 0.cmp(expected)),
        Target::Value(_) => false,
    }
}

/// Returns whether a comparison holds in the present state, or `None` if the effort does not suffice.
pub(super) fn holds(
    rows: &dyn VersionsRead,
    compare: &Compare,
    effort: &mut Effort,
) -> io::Result<Option<bool>> {
    let KeyRange { from, to } = &compare.keys;
    let newest = rows.span().newest;
    let mut unlimited = Effort::UNLIMITED;
    if is_cheap(compare) {
        let mut is_empty = true;
        let walked = walk(rows, from, to.as_deref(), newest, &mut unlimited, &mut |key, effort| {
            is_empty = false;
            visit(rows, compare, key, effort)
        })?;
        return Ok(Some(if is_empty { holds_if_empty(compare) } else { walked == Walked::All }));
    }
    let Some(checked) = check(rows, compare, effort)? else { return Ok(None) };
    if checked.failing.is_some() {
        return Ok(Some(false));
    }
    let first =
        walk(rows, from, to.as_deref(), newest, &mut unlimited, &mut |_, _| Ok(ControlFlow::Break(())))?;
    Ok(Some(first != Walked::All || holds_if_empty(compare)))
}

/// Returns the result of a comparison in the present state, or `None` if the effort does not suffice. It continues
/// from the earlier result in `compare` if the history has all changes since then.
///
/// # Errors
/// Fails if the disk fails or a row is damaged.
pub fn check(rows: &dyn VersionsRead, compare: &Compare, effort: &mut Effort) -> io::Result<Option<Checked>> {
    let revision = rows.span().newest;
    let is_usable = |it: &&Checked| it.revision <= revision && rows.next_kept(it.revision) == it.revision;
    let Some(earlier) = compare.checked.as_ref().filter(is_usable) else {
        return check_from(rows, compare, &compare.keys.from, effort);
    };
    // The comparison held for these keys.
    let held = KeyRange {
        from: compare.keys.from.clone(),
        to: earlier.failing.clone().or_else(|| compare.keys.to.clone()),
    };
    let Some(changed) = changed_keys(rows, &held, earlier.revision, effort) else { return Ok(None) };
    for key in changed {
        if effort.is_spent() {
            return Ok(None);
        }
        let Some(found) = keys::find(rows, &key, revision)? else { continue };
        if visit(rows, compare, Visited { key: &key, version: &found.version, value: None }, effort)?
            .is_break()
        {
            return Ok(Some(Checked { revision, failing: Some(key) }));
        }
    }
    let Some(failing) = &earlier.failing else { return Ok(Some(Checked { revision, failing: None })) };
    if keys::find(rows, failing, revision)?.is_some_and(|found| found.version.revision <= earlier.revision) {
        return Ok(Some(Checked { revision, failing: Some(failing.clone()) }));
    }
    check_from(rows, compare, failing, effort)
}

/// As [`check`], for a comparison that holds for all keys before `from`.
fn check_from(
    rows: &dyn VersionsRead,
    compare: &Compare,
    from: &[u8],
    effort: &mut Effort,
) -> io::Result<Option<Checked>> {
    let revision = rows.span().newest;
    let to = compare.keys.to.as_deref();
    Ok(match walk(rows, from, to, revision, effort, &mut |key, effort| visit(rows, compare, key, effort))? {
        Walked::All => Some(Checked { revision, failing: None }),
        Walked::Broke(key) => Some(Checked { revision, failing: Some(key) }),
        Walked::Paused(_) => None,
    })
}

/// Returns the keys in a range that have changed after a revision, ascending, or `None` if the effort does not
/// suffice.
fn changed_keys(
    rows: &dyn VersionsRead,
    keys: &KeyRange,
    after: u64,
    effort: &mut Effort,
) -> Option<Vec<Bytes>> {
    let mut changed = Vec::new();
    let mut is_complete = true;
    rows.each_changed_key(after, &mut |row_key, _| {
        if effort.is_spent() {
            is_complete = false;
            return ControlFlow::Break(());
        }
        effort.spend(1);
        if keys.contains(&row_key[1..]) {
            effort.spend(VALUE_COST / 4);
            changed.push(Bytes::copy_from_slice(&row_key[1..]));
        }
        ControlFlow::Continue(())
    });
    changed.sort_unstable();
    changed.dedup();
    is_complete.then_some(changed)
}

fn is_equality(compare: &Compare) -> bool {
    matches!(compare.relation, Relation::Equal | Relation::NotEqual)
}

fn accepts(relation: Relation, order: Ordering) -> bool {
    match relation {
        Relation::Equal => order.is_eq(),
        Relation::NotEqual => order.is_ne(),
        Relation::Less => order.is_lt(),
        Relation::Greater => order.is_gt(),
    }
}
