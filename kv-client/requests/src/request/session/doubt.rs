//! Decides between *not committed* and *unknown*, for the client and for the HTTP port of a node.
//!
//! An outcome belongs to (session, sequence), never to one attempt: once any attempt may have reached a log, no later
//! refusal makes the write *not committed*.

use rpc_core::rpc::{CallOutcome, RpcError};

use crate::api::KvError;

/// Knowledge about a write from its failed attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Doubt {
    /// No attempt can have had an effect.
    #[default]
    Unproposed,
    /// An attempt may be in a log. Only an answer from the log settles the write.
    MaybeProposed,
}

impl Doubt {
    /// Records a node's answer to an attempt.
    pub fn note_refusal(&mut self, error: &KvError) {
        if !error.is_definite() {
            self.note_abandoned();
        }
    }

    /// Records an attempt without an answer.
    pub(crate) fn note_silence(&mut self, error: &RpcError) {
        // A request whose answer could not be read was executed, so its effect is not known either.
        if error.outcome != CallOutcome::NotExecuted {
            self.note_abandoned();
        }
    }

    /// Records that an attempt was given up before its answer.
    pub(crate) fn note_abandoned(&mut self) {
        *self = Self::MaybeProposed;
    }

    /// Returns whether the outcome is *unknown* if no further attempt is made. Otherwise it is *not committed*.
    pub fn is_unknown(self) -> bool {
        self == Self::MaybeProposed
    }
}
