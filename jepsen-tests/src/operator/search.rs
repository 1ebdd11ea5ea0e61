//! Breadth-first search over all short sequences of an operator's steps.
//!
//! There is no model of the decisions: each sequence runs whole nodes in a simulation of its own, so it can be repeated alone.
//! A `scope` has the steps to try, the `site` takes them, and the `oracle` checks safety. From each new state, `recovery` checks
//! that the advice of the nodes leads to a serving cluster.
//!
//! The search covers every order of the steps, but only one order of the messages for each. The seeded workload varies that.

mod oracle;
mod recovery;
mod scope;
mod site;
mod step;

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{self, AssertUnwindSafe};

use rpc_core::runtime::panic_message;
use rpc_core::sim::World;

pub use self::scope::Scope;
use self::site::Site;
pub use self::step::Step;
use crate::workload::Recorder;

/// Result of a search.
#[derive(Debug, Default)]
pub struct Findings {
    /// Number of different states.
    pub state_count: usize,
    /// Number of sequences that ran.
    pub sequence_count: usize,
    /// Shortest first.
    pub counterexamples: Vec<Counterexample>,
}

/// Sequence that breaks a rule.
#[derive(Debug)]
pub struct Counterexample {
    /// The steps.
    pub steps: Vec<Step>,
    /// The broken rule, as a sentence.
    pub violation: String,
    /// What the operator did and the nodes said.
    pub story: Vec<String>,
}

/// End of a sequence that breaks no rule.
enum End {
    /// The last step was over before its power cut, or could not be taken.
    Void,
    Known,
    New,
}

/// Tries all sequences of up to `depth` steps.
pub fn explore(scope: Scope, depth: usize) -> Findings {
    let mut findings = Findings::default();
    let mut known = BTreeSet::new();
    let mut frontier = VecDeque::from([Vec::new()]);
    while let Some(before) = frontier.pop_front().filter(|steps| steps.len() < depth) {
        let mut untried = VecDeque::from(scope.steps());
        while let Some(step) = untried.pop_front() {
            let steps = [&before[..], &[step]].concat();
            findings.sequence_count += 1;
            match play(scope, &steps, &mut known) {
                Ok(End::Void) => continue,
                Ok(End::Known) => {}
                Ok(End::New) => frontier.push_back(steps),
                Err(counterexample) => {
                    findings.counterexamples.push(counterexample);
                    continue;
                }
            }
            untried.extend(step.with_later_cut());
        }
    }
    findings.state_count = known.len();
    findings
}

/// Runs one sequence.
///
/// # Errors
/// Fails if it breaks a rule, or if one of its steps cannot be taken.
pub fn replay(scope: Scope, steps: &[Step]) -> Result<(), Counterexample> {
    if let End::Void = play(scope, steps, &mut BTreeSet::new())? {
        let violation = "a step cannot be taken".to_owned();
        return Err(Counterexample { steps: steps.to_vec(), violation, story: Vec::new() });
    }
    Ok(())
}

fn play(scope: Scope, steps: &[Step], known: &mut BTreeSet<u64>) -> Result<End, Counterexample> {
    let world = World::new(0);
    let recorder = Recorder::new(world.observer(), "");
    let mut site = Site::new(&world, scope, recorder.clone());
    let machines = site.machines.clone();
    let all_steps = [scope.prelude(), steps.to_vec()].concat();
    let walk = async move {
        site.install().await?;
        for step in all_steps {
            if !site.take(step).await? {
                return Ok(None);
            }
        }
        Ok::<_, String>(Some(site))
    };

    let played = panic::catch_unwind(AssertUnwindSafe(|| {
        let Some(site) = world.run(walk)? else { return Ok(End::Void) };
        if !known.insert(fingerprint(&site.describe())) {
            return Ok(End::Known);
        }
        world.run(recovery::follow_advice(site)).map(|()| End::New)
    }));
    machines.release();
    world.end();
    played.unwrap_or_else(|panic| Err(format!("panicked: {}", panic_message(&*panic)))).map_err(|violation| {
        let story = recorder.finish().nemeses.into_iter().filter_map(|event| event.value).collect();
        Counterexample { steps: steps.to_vec(), violation, story }
    })
}

/// Hashes the description of a state. Random ids count only by their order of appearance.
fn fingerprint(description: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut ids = Vec::new();
    for word in description.split_inclusive(|it: char| !it.is_ascii_alphanumeric()) {
        let id = word.trim_end_matches(|it: char| !it.is_ascii_alphanumeric());
        if id.len() < ID_LENGTH_MIN || !id.chars().all(|it| it.is_ascii_hexdigit()) {
            word.hash(&mut hasher);
            continue;
        }
        ids.push(id);
        ids.iter().position(|known| *known == id).hash(&mut hasher);
    }
    hasher.finish()
}

const ID_LENGTH_MIN: usize = 8;
