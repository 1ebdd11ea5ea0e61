//! Checks that two clusters, of which one follows the other, show one sequence of revisions.
//!
//! A watcher knows every state from its first read on. Each state that any node serves must be one of these, with all
//! metadata, and all watchers must agree on the changes of each revision.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use kv_client::api::{Change, Item};

use super::loss::Loss;
use crate::history::History;

/// All keys, as one node has served them.
#[derive(Clone, Debug)]
pub struct State {
    /// Node that answered.
    pub node: u64,
    /// Its cluster was a follower.
    pub is_follower: bool,
    /// Revision of the state.
    pub revision: u64,
    /// Time before which every answered write is included, if the node has promised one.
    pub fresh_since: Option<u64>,
    /// Keys in ascending order.
    pub items: Vec<Item>,
}

/// Read of all keys, and the changes that a watcher has received after it.
#[derive(Clone, Debug)]
pub struct Stretch {
    /// Nodes that the watcher uses.
    pub nodes: Vec<u64>,
    /// Keys at the revision `after`.
    pub start: Vec<Item>,
    /// Revision after which the watch began.
    pub after: u64,
    /// Revision up to which the changes are complete.
    pub upto: u64,
    /// Changes in the order of arrival.
    pub changes: Vec<Change>,
    /// Time at which the watch was told that its changes are compacted, if it was.
    pub compacted: Option<u64>,
}

/// Answered grant of a lease.
#[derive(Clone, Copy, Debug)]
pub struct Grant {
    /// Id of the lease.
    pub lease: u64,
    /// Time of the call.
    pub call: u64,
    /// Time of the answer.
    pub ret: u64,
}

/// Observations of the clients of both clusters.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// Reads of all keys.
    pub states: Vec<State>,
    /// Watches of all keys.
    pub stretches: Vec<Stretch>,
    /// Grants of leases.
    pub grants: Vec<Grant>,
}

/// Circumstances that excuse a gap.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expectations {
    /// The history is so small that a follower copies again, and a watcher falls behind.
    pub may_compact: bool,
    /// Forced switch, if there was one.
    pub loss: Option<Loss>,
}

/// Returns the first violation of each promise.
pub fn check(history: &History, observations: &Observations, expectations: &Expectations) -> Vec<String> {
    let Observations { states, stretches, grants } = observations;
    let loss = expectations.loss.as_ref();
    let results = [
        check_changes(stretches, loss),
        check_states(states, stretches, loss),
        check_ages(history, states, loss),
        check_compactions(stretches, expectations),
        check_grants(grants),
    ];
    results.into_iter().filter_map(Result::err).collect()
}

impl Stretch {
    /// Returns whether the watcher has passed through a revision.
    fn covers(&self, revision: u64, loss: Option<&Loss>) -> bool {
        let is_skipped = loss.is_some_and(|loss| loss.has(revision) && loss.precedes(self.upto));
        (self.after..=self.upto).contains(&revision) && !is_skipped
    }

    fn by_revision(&self) -> BTreeMap<u64, Vec<&Change>> {
        let mut revisions: BTreeMap<u64, Vec<&Change>> = BTreeMap::new();
        for change in &self.changes {
            revisions.entry(change.revision).or_default().push(change);
        }
        revisions
    }
}

fn check_changes(stretches: &[Stretch], loss: Option<&Loss>) -> Result<(), String> {
    let received: Vec<_> = stretches.iter().map(|stretch| (stretch, stretch.by_revision())).collect();
    for (stretch, revisions) in &received {
        let mut seen = revisions.keys().chain([&stretch.after]);
        if let Some(revision) = seen.find(|revision| !stretch.covers(**revision, loss)) {
            return Err(format!(
                "{stretch} has seen revision {revision}, which does not lead to its last one"
            ));
        }
        for (revision, changes) in revisions {
            let mut others =
                received.iter().filter(|(it, _)| *revision > it.after && it.covers(*revision, loss));
            if let Some((other, theirs)) = others.find(|(_, theirs)| theirs.get(revision) != Some(changes)) {
                let theirs = theirs.get(revision);
                return Err(format!(
                    "revision {revision} is {changes:?} for {stretch}, and {theirs:?} for {other}"
                ));
            }
        }
    }
    Ok(())
}

fn check_states(states: &[State], stretches: &[Stretch], loss: Option<&Loss>) -> Result<(), String> {
    let mut states: Vec<&State> = states.iter().collect();
    states.sort_by_key(|state| state.revision);
    // Number of a follower's states that were compared with what the other cluster has reported.
    let mut compared_count = 0;
    for stretch in stretches {
        let mut keys: BTreeMap<&Bytes, &Item> = stretch.start.iter().map(|item| (&item.key, item)).collect();
        let mut changes = stretch.changes.iter().peekable();
        for state in states.iter().filter(|state| stretch.covers(state.revision, loss)) {
            while let Some(change) = changes.next_if(|change| change.revision <= state.revision) {
                match &change.item {
                    Some(item) => keys.insert(&change.key, item),
                    None => keys.remove(&change.key),
                };
            }
            let served: BTreeMap<&Bytes, &Item> = state.items.iter().map(|item| (&item.key, item)).collect();
            if let Some(key) = keys.keys().chain(served.keys()).find(|key| keys.get(*key) != served.get(*key))
            {
                return Err(format!(
                    "{state} has {:?}, and {stretch} has {:?}",
                    served.get(key),
                    keys.get(key)
                ));
            }
            compared_count += usize::from(state.is_follower && !stretch.nodes.contains(&state.node));
        }
    }
    if compared_count == 0 {
        return Err("no state of a follower could be compared with its source".to_owned());
    }
    Ok(())
}

fn check_ages(history: &History, states: &[State], loss: Option<&Loss>) -> Result<(), String> {
    let writes: Vec<_> = history.operations.iter().filter(|it| it.is_ok() && it.action.writes()).collect();
    for state in states.iter().filter(|state| loss.is_none_or(|loss| !loss.has(state.revision))) {
        let Some(since) = state.fresh_since else { continue };
        if let Some(missed) =
            writes.iter().find(|write| write.ret < since && write.rev > Some(state.revision))
        {
            return Err(format!("{state} claims all writes before {since}, and misses {missed}"));
        }
    }
    Ok(())
}

fn check_compactions(stretches: &[Stretch], expectations: &Expectations) -> Result<(), String> {
    let is_excused =
        |time: u64| expectations.may_compact || expectations.loss.is_some_and(|loss| time >= loss.time);
    match stretches.iter().find(|stretch| stretch.compacted.is_some_and(|time| !is_excused(time))) {
        Some(stretch) => Err(format!("{stretch} was told that its changes are compacted")),
        None => Ok(()),
    }
}

/// Ids are unique because they rise. A lower id shows the mistake long before one is hit twice.
fn check_grants(grants: &[Grant]) -> Result<(), String> {
    for (index, grant) in grants.iter().enumerate() {
        let conflicts = |earlier: &&Grant| {
            earlier.lease == grant.lease || earlier.ret < grant.call && earlier.lease > grant.lease
        };
        if let Some(earlier) = grants[..index].iter().find(conflicts) {
            return Err(format!(
                "lease {:x} was granted at {}, after lease {:x} at {}: an id can be given twice",
                grant.lease, grant.ret, earlier.lease, earlier.ret
            ));
        }
    }
    Ok(())
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the state of node {} at revision {}", self.node, self.revision)
    }
}

impl fmt::Display for Stretch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a watcher of the nodes {:?} from revision {} to {}", self.nodes, self.after, self.upto)
    }
}

#[cfg(test)]
mod tests;
