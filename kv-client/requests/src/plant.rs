//! Bugs that can be planted in the client ([`rpc_core::plant`]). Each changes one line.

#![expect(missing_docs, reason = "each bug has its description")]

pub use raft_types::plant::RECORD_REPLAYED;
use raft_types::plant::{FLOOR_TOO_HIGH, SEQUENCE_REUSED};
use rpc_core::plant::Bug;

/// Bugs of the client.
pub const BUGS: [Bug; 7] = [
    FAIL_ON_TIMEOUT,
    SEQUENCE_REUSED,
    FLOOR_TOO_HIGH,
    RESULT_SAVED_LATE,
    DECISION_WRITTEN_TWICE,
    WORKER_WITHOUT_FENCE,
    CANCEL_WITHOUT_UNDO,
];

pub(crate) const FAIL_ON_TIMEOUT: Bug =
    Bug::new("fail-on-timeout", "a write that was not answered in time is called not committed");
pub const RESULT_SAVED_LATE: Bug =
    Bug::new("result-saved-late", "the result of a flow's step is saved after the next step began");
pub const DECISION_WRITTEN_TWICE: Bug = Bug::new(
    "decision-written-twice",
    "the outcome of a phased commit replaces the one that was decided before",
);
pub const WORKER_WITHOUT_FENCE: Bug =
    Bug::new("worker-without-fence", "the writes of a flow do not require that its worker still has it");
pub const CANCEL_WITHOUT_UNDO: Bug =
    Bug::new("cancel-without-undo", "a cancelled flow ends without undoing its steps");

/// Bugs that only copies of a client reveal.
pub const CLONE_BUGS: &[Bug] = &[RECORD_REPLAYED, rpc_core::plant::ANSWER_OF_COPY];
