//! Records of flows in the store, and their keys.
//!
//! | key below the prefix | contents | removed |
//! | --- | --- | --- |
//! | `active/ID` | [`Active`]: a flow that has not ended | at the end |
//! | `claims/ID` | lock of the worker that runs the flow, or of the timer for which it [sleeps](super::sleep), with the name of that step, or of its waits, with the name of a step and `/` | at the end, with its lease, or with a wait |
//! | `decisions/ID/BALLOT` | outcome of a phased commit | after all its services have recorded it |
//! | `ended/ID` | [`EndedFlow`]: the outcome | after the time for which outcomes are kept |
//! | `reports/LEASE` | [`Unsettled`](super::report::Unsettled) steps of a worker | with its lease |
//! | `stopped/LEASE` | empty: this worker has stopped in an orderly way, or lives with another lease | after the time for which outcomes are kept |
//! | `stuck/ID` | [`EndedFlow`] without data of the user, for lists of stuck flows | by an operator |
//! | `schedules/NAME` | [times](crate::flows::scheduler) of the flows of a schedule | if no worker has it for the time for which outcomes are kept |
//! | `steps/ID/` | input of the flow | at the end |
//! | `steps/ID/STEP` | [`StepRecord`] | at the end |
//! | `timers/ID/STEP` | timer of a sleep; the kind of the flow, if no worker has it meanwhile | by its lease, when it is over, or at the end |
//! | `timers/ID//` | [`Losses`](crate::flows::worker::losses) of workers that ran the flow | when a worker takes it that has not lost it, or at the end |
//! | `waiting/ID` | kind of a flow that needs a worker | when one takes it |
//! | `waits/CHECKSUM/ID/STEP` | [`Wait`] of a flow without a worker for a key with this checksum | when the key exists, or by its lease |
//! | `workers/LEASE` | kinds that a worker serves, and [`CANCELS`] | with its lease |

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rpc_core::rpc::codec::{self, CodecError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::{Item, KeyRange};

/// Maximum number of steps of a flow.
pub const STEPS_MAX: usize = 1_000;
/// Maximum size of an encoded input, or of the request for a party of a phased commit, in bytes.
pub const DATA_SIZE_MAX: usize = 256 * 1024;
/// Maximum size of an encoded result or error of a step or a flow, in bytes.
pub const RESULT_SIZE_MAX: usize = 1024 * 1024;
/// Maximum length of the id of a flow and of the name of a step, in bytes.
pub const NAME_SIZE_MAX: usize = 200;
/// Mark among the kinds of a worker: it knows [`Active::cancelled`]. No kind has this name.
/// Clients of release 0.1.5 refuse to cancel a flow while a worker lacks it.
pub(crate) const CANCELS: &str = "\0cancels";
/// Maximum length of a reason in a record, in bytes. The rest is cut off.
const REASON_SIZE_MAX: usize = 4 * 1024;

/// Flow that has not ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Active {
    /// Name of its kind.
    pub(crate) kind: String,
    /// First half of the tokens of its steps, and id of its trace.
    pub(crate) once: u128,
    /// Wall clock at the start, in milliseconds since the Unix epoch, for people.
    pub(crate) started_ms: u64,
    /// Result of the function, once it is final. After an error, the flow is undone.
    pub(crate) returned: Option<Result<Bytes, Bytes>>,
    /// Wall clock when the result became final, or when an operator continued the flow later. The patience
    /// with steps that began before counts from there.
    #[serde(default)]
    pub(crate) resumed_ms: u64,
    /// [Fingerprint](super::fingerprint) of the input. `None` if an earlier version wrote the record.
    #[serde(default)]
    pub(crate) input: Option<u64>,
    /// Reason of the operator who cancelled the flow. It is undone as after an error.
    #[serde(default)]
    pub(crate) cancelled: Option<String>,
}

/// Flow that has ended, or cannot continue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct EndedFlow {
    pub(crate) flow: Active,
    pub(crate) ended_ms: u64,
    pub(crate) end: FlowEnd,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FlowEnd {
    /// The function returned this result.
    Done(Bytes),
    /// The function returned this error, and all its steps are undone.
    Undone(Bytes),
    /// The flow waits for an operator.
    Stuck(Stuck),
    /// An operator ended the flow.
    Abandoned(Stuck),
}

/// Reason why a flow cannot continue without an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stuck {
    /// Step at which it stopped, if it was at one.
    pub step: Option<String>,
    /// Reason in one sentence.
    pub reason: String,
}

impl Stuck {
    pub(crate) fn new(step: Option<&str>, reason: &str) -> Self {
        Self { step: step.map(shortened), reason: shortened(reason) }
    }
}

/// Returns the beginning of a text that a user may have written, so that its record can always be saved.
pub(crate) fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(REASON_SIZE_MAX)].to_owned()
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.step {
            Some(step) => write!(f, "step `{step}`: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

/// Step that has begun. It shows in which order the function began steps and got results, so that a later run
/// repeats both in this order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StepRecord {
    /// Number of the step: how many had begun before.
    pub(crate) began: u64,
    pub(crate) began_ms: u64,
    /// Numbers of the steps whose results the function had got by then, in this order. Those that are saved
    /// with an earlier step may be missing.
    pub(crate) seen: Vec<u64>,
    /// Changes of the function that it had met by then and that apply to this flow.
    pub(crate) changes: BTreeSet<String>,
    /// False if the step only waits, or computes a value.
    pub(crate) has_effect: bool,
    /// The step can be undone before the outcomes of later ones are known.
    #[serde(default)]
    pub(crate) is_independent: bool,
    /// Number of attempts that had no definite outcome, as far as they were saved.
    pub(crate) failures: u32,
    /// Last of their errors.
    pub(crate) trouble: Option<String>,
    /// `None` as long as the step has no definite outcome.
    pub(crate) end: Option<StepEnd>,
    /// Wall clock when the step was undone.
    pub(crate) undone_ms: Option<u64>,
    /// Number of definite failures of the compensation, each with a token of its own.
    pub(crate) undo_failures: u32,
    /// An operator has settled the step.
    #[serde(default)]
    pub(crate) is_settled: bool,
}

impl StepRecord {
    /// Returns whether something must be done before the step has no effect any more.
    pub(crate) fn is_open(&self) -> bool {
        self.is_in_doubt() || self.is_in_effect()
    }

    /// Returns whether it is not known if the step took effect.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.has_effect && self.end.is_none()
    }

    /// Returns whether the step took effect, and is not undone.
    pub(crate) fn is_in_effect(&self) -> bool {
        let took_effect = self.end.as_ref().is_some_and(|end| end.result.is_ok());
        self.has_effect && took_effect && self.undone_ms.is_none()
    }
}

/// Returns the last step without an outcome, or else the last one.
pub(crate) fn last_open<'a>(steps: impl Iterator<Item = (&'a str, &'a StepRecord)>) -> Option<&'a str> {
    steps.max_by_key(|(_, step)| (step.end.is_none(), step.began)).map(|(name, _)| name)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StepEnd {
    pub(crate) ended_ms: u64,
    pub(crate) result: Result<Bytes, Bytes>,
}

/// Step that waits until a key exists, while its flow has no worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Wait {
    /// Kind of the flow.
    pub(crate) kind: String,
    pub(crate) key: Bytes,
}

/// Keys of the flows below one prefix.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    prefix: Arc<str>,
}

impl Keys {
    pub(crate) fn new(prefix: &str) -> Self {
        Self { prefix: prefix.into() }
    }

    pub(crate) fn active(&self, id: &str) -> Bytes {
        self.key("active", id)
    }

    pub(crate) fn claim(&self, id: &str) -> Bytes {
        self.key("claims", id)
    }

    pub(crate) fn decision(&self, id: &str, ballot: &str) -> Bytes {
        self.key("decisions", &format!("{id}/{ballot}"))
    }

    pub(crate) fn ended(&self, id: &str) -> Bytes {
        self.key("ended", id)
    }

    /// Returns the key of the record about lost workers of a flow. It is between the timers of the flow, none
    /// of which has such a name, so it is removed with them.
    pub(crate) fn losses(&self, id: &str) -> Bytes {
        self.timer(id, "/")
    }

    /// Returns the key which shows that a worker is not lost: it has stopped, or lost only its lease.
    pub(crate) fn stopped(&self, lease: u64) -> Bytes {
        self.key("stopped", &format!("{lease:x}"))
    }

    pub(crate) fn report(&self, lease: u64) -> Bytes {
        self.key("reports", &format!("{lease:x}"))
    }

    pub(crate) fn schedule(&self, name: &str) -> Bytes {
        self.key("schedules", name)
    }

    pub(crate) fn stuck(&self, id: &str) -> Bytes {
        self.key("stuck", id)
    }

    pub(crate) fn waiting(&self, id: &str) -> Bytes {
        self.key("waiting", id)
    }

    pub(crate) fn worker(&self, lease: u64) -> Bytes {
        self.key("workers", &format!("{lease:x}"))
    }

    pub(crate) fn input(&self, id: &str) -> Bytes {
        self.step(id, "")
    }

    pub(crate) fn step(&self, id: &str, step: &str) -> Bytes {
        self.key("steps", &format!("{id}/{step}"))
    }

    pub(crate) fn timer(&self, id: &str, step: &str) -> Bytes {
        self.key("timers", &format!("{id}/{step}"))
    }

    /// Returns the key of a wait for `key`. It has only a checksum of `key`, which may be as long as any key.
    pub(crate) fn wait(&self, key: &[u8], id: &str, step: &str) -> Bytes {
        [&self.waits(key).from, format!("{id}/{step}").as_bytes()].concat().into()
    }

    /// Returns the range with the waits for a key, and for others with its checksum.
    pub(crate) fn waits(&self, key: &[u8]) -> KeyRange {
        KeyRange::of_prefix(self.key("waits", &format!("{:08x}/", crc32c::crc32c(key))))
    }

    /// Returns the range with the input and the steps of a flow.
    pub(crate) fn steps(&self, id: &str) -> KeyRange {
        KeyRange::of_prefix(self.input(id))
    }

    /// Returns the range with the timers of a flow.
    pub(crate) fn timers(&self, id: &str) -> KeyRange {
        KeyRange::of_prefix(self.timer(id, ""))
    }

    /// Returns the range with all keys of a group.
    pub(crate) fn group(&self, group: &str) -> KeyRange {
        self.between(group, group)
    }

    /// Returns the part of a group that begins with an id.
    pub(crate) fn group_from(&self, group: &str, id: &str) -> KeyRange {
        KeyRange { from: self.key(group, id), ..self.group(group) }
    }

    /// Returns the range with the reports of all workers.
    pub(crate) fn reports(&self) -> KeyRange {
        self.between("reports", "reports")
    }

    /// Returns the range with all workers.
    pub(crate) fn workers(&self) -> KeyRange {
        self.between("workers", "workers")
    }

    /// Returns the range whose changes show that a flow may have no worker.
    pub(crate) fn signals(&self) -> KeyRange {
        self.between("timers", "workers")
    }

    /// Splits a key into its group and the rest.
    pub(crate) fn split<'a>(&self, key: &'a [u8]) -> Option<(&'a str, &'a str)> {
        std::str::from_utf8(key).ok()?.strip_prefix(&*self.prefix)?.strip_prefix('/')?.split_once('/')
    }

    fn key(&self, group: &str, suffix: &str) -> Bytes {
        format!("{}/{group}/{suffix}", self.prefix).into()
    }

    fn between(&self, first: &str, last: &str) -> KeyRange {
        let from = self.key(first, "");
        KeyRange { from, to: KeyRange::of_prefix(self.key(last, "")).to }
    }
}

/// Checks the id of a flow or the name of a step.
///
/// # Errors
/// Contains the rule that it breaks.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > NAME_SIZE_MAX {
        return Err(format!("a name has 1 to {NAME_SIZE_MAX} bytes, not {}", name.len()));
    }
    match name.chars().find(|character| *character == '/' || character.is_control()) {
        Some(character) => {
            Err(format!("the name {name:?} has the character {character:?}, which names must not have"))
        }
        None => Ok(()),
    }
}

/// Encodes an input.
///
/// # Errors
/// Fails if it cannot be encoded, or is too large.
pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, String> {
    encode_within(value, DATA_SIZE_MAX)
}

/// Encodes the result or the error of a step or a flow.
///
/// # Errors
/// Fails if one cannot be encoded, or is too large.
pub(crate) fn encode_result<T: Serialize, E: Serialize>(
    result: &Result<T, E>,
) -> Result<Result<Bytes, Bytes>, String> {
    match result {
        Ok(value) => encode_within(value, RESULT_SIZE_MAX).map(Ok),
        Err(error) => encode_within(error, RESULT_SIZE_MAX).map(Err),
    }
}

/// Encodes a value, unless that takes more than `size_max` bytes.
pub(crate) fn encode_within<T: Serialize + ?Sized>(value: &T, size_max: usize) -> Result<Bytes, String> {
    let bytes = codec::encode(value).map_err(|error| error.to_string())?;
    if bytes.len() > size_max {
        return Err(format!("{} bytes are more than the limit of {size_max}", bytes.len()));
    }
    Ok(bytes)
}

pub(crate) fn pack<T: Serialize>(record: &T) -> Bytes {
    codec::encode(record).expect("a record consists of encoded data, texts and numbers")
}

/// Decodes a record of the store.
pub(crate) fn unpack<T: DeserializeOwned>(item: &Item) -> Result<T, CodecError> {
    codec::decode(item.value.as_deref().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_contain_their_groups_only() {
        let keys = Keys::new("flows");
        let decision = keys.decision("a", "b");
        let all = [
            keys.active("a"),
            keys.claim("a"),
            decision,
            keys.ended("a"),
            keys.waiting("a"),
            keys.worker(10),
        ];
        let within = |range: KeyRange| all.iter().map(|key| range.contains(key)).collect::<Vec<_>>();
        assert_eq!(within(keys.group("claims")), [false, true, false, false, false, false]);
        assert_eq!(within(keys.signals()), [false, false, false, false, true, true]);
        assert_eq!(within(keys.workers()), [false, false, false, false, false, true]);
        assert!(keys.steps("a").contains(&keys.step("a", "pay")));
        assert!(!keys.steps("a").contains(&keys.step("ab", "pay")));
        assert_eq!(keys.split(&keys.worker(10)), Some(("workers", "a")));
    }

    /// Records as the first releases have stored them.
    mod released {
        use super::*;

        #[derive(Serialize, Deserialize)]
        pub(super) struct Active {
            pub(super) kind: String,
            pub(super) once: u128,
            pub(super) started_ms: u64,
            pub(super) returned: Option<Result<Bytes, Bytes>>,
            #[serde(default)]
            pub(super) resumed_ms: u64,
        }

        #[derive(Serialize, Deserialize)]
        pub(super) struct StepRecord {
            pub(super) began: u64,
            pub(super) began_ms: u64,
            pub(super) seen: Vec<u64>,
            pub(super) changes: BTreeSet<String>,
            pub(super) has_effect: bool,
            pub(super) failures: u32,
            pub(super) trouble: Option<String>,
            pub(super) end: Option<StepEnd>,
            pub(super) undone_ms: Option<u64>,
            pub(super) undo_failures: u32,
        }
    }

    #[test]
    fn earlier_versions_read_the_records_and_write_ones_that_can_be_read() {
        let returned = Some(Err(Bytes::from_static(b"x")));
        let kind = "order/1".to_owned();
        let flow =
            Active { kind, once: 1, started_ms: 2, returned, resumed_ms: 3, input: Some(4), cancelled: None };
        let earlier: released::Active = codec::decode(&pack(&flow)).unwrap();
        assert_eq!((&*earlier.kind, earlier.resumed_ms, &earlier.returned), ("order/1", 3, &flow.returned));
        assert_eq!(codec::decode::<Active>(&pack(&earlier)).unwrap().input, None);

        let step = StepRecord {
            began: 1,
            began_ms: 2,
            seen: vec![0],
            changes: BTreeSet::new(),
            has_effect: true,
            is_independent: true,
            failures: 3,
            trouble: None,
            end: Some(StepEnd { ended_ms: 4, result: Ok(Bytes::new()) }),
            undone_ms: None,
            undo_failures: 5,
            is_settled: true,
        };
        let earlier: released::StepRecord = codec::decode(&pack(&step)).unwrap();
        assert_eq!((earlier.began, earlier.undo_failures, earlier.end.is_some()), (1, 5, true));
        let later: StepRecord = codec::decode(&pack(&earlier)).unwrap();
        assert_eq!((later.undo_failures, later.is_independent, later.is_settled), (5, false, false));
    }

    #[test]
    fn a_long_reason_is_cut_at_a_character() {
        let stuck = Stuck::new(None, &"€".repeat(REASON_SIZE_MAX));
        assert_eq!(stuck.reason, "€".repeat(REASON_SIZE_MAX / 3));
    }

    #[test]
    fn a_bad_name_is_refused_with_its_rule() {
        assert_eq!(check_name("order-4711: pay"), Ok(()));
        assert_eq!(check_name(&"x".repeat(201)), Err("a name has 1 to 200 bytes, not 201".to_owned()));
        assert_eq!(check_name(""), Err("a name has 1 to 200 bytes, not 0".to_owned()));
        let slash = "the name \"a/b\" has the character '/', which names must not have";
        assert_eq!(check_name("a/b"), Err(slash.to_owned()));
    }
}
