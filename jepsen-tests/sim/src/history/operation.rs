//! Types of a history.

use std::fmt;

use bytes::Bytes;

/// Completion of an operation: the three outcomes of the store, with the names that Jepsen gives them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Completion<T> {
    /// Answered: the write is committed, or the read returned.
    Ok(T),
    /// Certainly without effect, now and later.
    Fail,
    /// Unknown: it may take effect at any time after its call, or never.
    Info,
}

impl<T> Completion<T> {
    /// Returns the name in the file format.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Ok(_) => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }

    /// Returns the answer, if there is one.
    pub const fn answer(&self) -> Option<&T> {
        if let Self::Ok(answer) = self { Some(answer) } else { None }
    }

    /// Returns the same completion with another answer.
    pub fn map<U>(&self, answer: impl FnOnce(&T) -> U) -> Completion<U> {
        match self {
            Self::Ok(found) => Completion::Ok(answer(found)),
            Self::Fail => Completion::Fail,
            Self::Info => Completion::Info,
        }
    }
}

/// Operation on a key with its answer. `None` as a value means that the key is absent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Reads the key.
    Get {
        /// Value that was read.
        outcome: Completion<Option<Bytes>>,
    },
    /// Writes unconditionally.
    Put {
        /// New value.
        value: Bytes,
        /// True if the key existed; `None` if the server did not report it.
        outcome: Completion<Option<bool>>,
    },
    /// Writes if the key holds `expect`.
    Cas {
        /// Value that the key must hold.
        expect: Option<Bytes>,
        /// New value.
        value: Bytes,
        /// True if swapped, false if the key did **not** hold `expect`.
        outcome: Completion<bool>,
    },
    /// Removes the key.
    Delete {
        /// True if the key existed; `None` if the server did not report it.
        outcome: Completion<Option<bool>>,
    },
    /// Appends to the value; an absent key counts as empty. Occurs only in histories of other tools:
    /// history.jsonl has no append.
    Append {
        /// Text to append.
        value: Bytes,
        /// Outcome without a value.
        outcome: Completion<()>,
    },
}

impl Action {
    /// Returns the outcome without its answer.
    pub fn result(&self) -> Completion<()> {
        match self {
            Self::Get { outcome } => outcome.map(|_| ()),
            Self::Put { outcome, .. } | Self::Delete { outcome } => outcome.map(|_| ()),
            Self::Cas { outcome, .. } => outcome.map(|_| ()),
            Self::Append { outcome, .. } => outcome.map(|_| ()),
        }
    }

    /// Returns the name in the file format.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Put { .. } => "put",
            Self::Cas { .. } => "cas",
            Self::Delete { .. } => "delete",
            Self::Append { .. } => "append",
        }
    }

    /// Returns whether the operation changes the register, or may change it.
    pub const fn writes(&self) -> bool {
        match self {
            Self::Get { .. } => false,
            Self::Cas { outcome, .. } => !matches!(outcome, Completion::Ok(false) | Completion::Fail),
            Self::Put { outcome, .. } => !matches!(outcome, Completion::Fail),
            Self::Delete { outcome } => !matches!(outcome, Completion::Ok(Some(false)) | Completion::Fail),
            Self::Append { outcome, .. } => !matches!(outcome, Completion::Fail),
        }
    }

    /// Returns the value of the key immediately after this operation, if it does not depend on the value
    /// before.
    pub fn leaves(&self) -> Option<Option<&Bytes>> {
        match self {
            Self::Put { value, .. } | Self::Cas { value, .. } => Some(Some(value)),
            Self::Delete { .. } => Some(None),
            Self::Get { .. } | Self::Append { .. } => None,
        }
    }

    /// Returns the value that the answer proves the key to have held.
    pub fn sees(&self) -> Option<Option<&Bytes>> {
        match self {
            Self::Get { outcome: Completion::Ok(value) } => Some(value.as_ref()),
            Self::Cas { expect, outcome: Completion::Ok(true), .. } => Some(expect.as_ref()),
            _ => None,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn existed(outcome: &Completion<Option<bool>>) -> &'static str {
            match outcome {
                Completion::Ok(Some(true)) => "ok, existed",
                Completion::Ok(Some(false)) => "ok, did not exist",
                other => other.word(),
            }
        }
        match self {
            Self::Get { outcome: Completion::Ok(value) } => write!(f, "get = {}", Shown(value.as_ref())),
            Self::Get { outcome } => write!(f, "get: {}", outcome.word()),
            Self::Put { value, outcome } => write!(f, "put {}: {}", Shown(Some(value)), existed(outcome)),
            Self::Cas { expect, value, outcome } => {
                let answer = match outcome {
                    Completion::Ok(true) => "swapped",
                    Completion::Ok(false) => "mismatch",
                    other => other.word(),
                };
                write!(f, "cas {} to {}: {answer}", Shown(expect.as_ref()), Shown(Some(value)))
            }
            Self::Delete { outcome } => write!(f, "delete: {}", existed(outcome)),
            Self::Append { value, outcome } => write!(f, "append {}: {}", Shown(Some(value)), outcome.word()),
        }
    }
}

/// Value of a register for people: quoted and shortened, or `absent`.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a>(pub Option<&'a Bytes>);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("absent"),
            Some(value) if value.len() <= SHOWN_BYTES_MAX => write!(f, "\"{}\"", value.escape_ascii()),
            // The end distinguishes appended values, the start distinguishes padded ones.
            Some(value) => write!(
                f,
                "\"{}...{}\" ({} bytes)",
                value[..SHOWN_BYTES_MAX / 2].escape_ascii(),
                value[value.len() - SHOWN_BYTES_MAX / 2..].escape_ascii(),
                value.len()
            ),
        }
    }
}

/// Maximum length of a value that is printed in full, in bytes.
const SHOWN_BYTES_MAX: usize = 40;

/// Session and sequence under which the outcome of a write can be looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Token(
    /// The session.
    pub u64,
    /// The sequence within the session.
    pub u64,
);

/// One operation of one client process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Client process. It has one operation open at a time, and is not used again after an `info`.
    pub process: u64,
    /// Key; each key is an independent register.
    pub key: String,
    /// Operation with its answer.
    pub action: Action,
    /// Revision in the answer. For an `info` write: the revision at which a later read of the log found it,
    /// if any.
    pub rev: Option<u64>,
    /// Node that answered.
    pub node: Option<u64>,
    /// Key to look up the outcome later.
    pub token: Option<Token>,
    /// Time of the call, in nanoseconds on the single monotonic clock of the history (line numbers for
    /// formats without timestamps).
    pub call: u64,
    /// Time of the answer, on the same clock and not before `call`. Meaningless for `info`. Intervals are
    /// closed: an operation called at the instant another returns is concurrent with it.
    pub ret: u64,
}

impl Operation {
    /// Returns the time at which the operation ended; `None` if it may still take effect.
    pub fn ended(&self) -> Option<u64> {
        match self.action.result() {
            Completion::Info => None,
            Completion::Ok(()) | Completion::Fail => Some(self.ret),
        }
    }

    /// Returns whether the operation was answered.
    pub fn is_ok(&self) -> bool {
        self.action.result() == Completion::Ok(())
    }

    /// Returns whether the operation ended before `other` was called.
    pub fn precedes(&self, other: &Self) -> bool {
        self.ended().is_some_and(|ended| ended < other.call)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {}: {} [{}, ", self.process, self.action, self.call)?;
        match self.ended() {
            Some(ended) => write!(f, "{ended}]")?,
            None => f.write_str("?]")?,
        }
        if let Some(rev) = self.rev {
            write!(f, " rev {rev}")?;
        }
        if let Some(node) = self.node {
            write!(f, " node {node}")?;
        }
        Ok(())
    }
}

/// Fault that was active during the run. It is information for people; checkers ignore it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nemesis {
    /// Kind of fault, for example `partition`.
    pub f: String,
    /// Details of the fault, for example `[1]|[2,3]`.
    pub value: Option<String>,
    /// Start, on the clock of the operations.
    pub call: u64,
    /// End; `None` if it had not ended.
    pub ret: Option<u64>,
}

/// Initial state of a key, and the meaning of its operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Semantics {
    /// Register that is absent at first.
    #[default]
    Register,
    /// Text that is empty at first: an absent key reads as `""`.
    Text,
}

/// Everything recorded in one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Type of the keys.
    pub semantics: Semantics,
    /// Operations, in any order.
    pub operations: Vec<Operation>,
    /// Faults, in any order.
    pub nemeses: Vec<Nemesis>,
}
