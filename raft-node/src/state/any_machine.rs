//! State machine whose type is erased, so that Raft and the node around it are compiled only once.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::machine::{ApplyContext, HistoryLimits, Moment, Rows, StateMachine, VersionedRows, VersionsRead};
use super::mvcc::Engine;

/// Host of a running node.
pub(crate) type AnyEngine = Engine<AnyMachine>;

/// Any state machine. `dyn StateMachine` itself cannot be the type argument of openraft: the compiler then
/// fails to prove that its futures are `Send`.
pub(crate) struct AnyMachine(Arc<dyn StateMachine>);

impl AnyMachine {
    pub(crate) fn new(machine: Arc<dyn StateMachine>) -> Arc<Self> {
        Arc::new(Self(machine))
    }
}

// A method that is missing here would silently run the trait's default instead of the user's code.
#[deny(clippy::missing_trait_methods)]
impl StateMachine for AnyMachine {
    fn apply(&self, context: &ApplyContext, rows: &mut dyn Rows, command: &Bytes) -> io::Result<Bytes> {
        self.0.apply(context, rows, command)
    }

    fn frees_space(&self, command: &Bytes) -> bool {
        self.0.frees_space(command)
    }

    fn apply_versioned(
        &self,
        moment: &Moment,
        rows: &mut dyn VersionedRows,
        command: &Bytes,
    ) -> io::Result<Bytes> {
        self.0.apply_versioned(moment, rows, command)
    }

    fn tick(&self, moment: &Moment, rows: &mut dyn VersionedRows) -> io::Result<u64> {
        self.0.tick(moment, rows)
    }

    fn due_ms(&self, rows: &dyn VersionsRead) -> io::Result<Option<u64>> {
        self.0.due_ms(rows)
    }

    fn unversioned_digest(&self, rows: &dyn VersionsRead) -> io::Result<u64> {
        self.0.unversioned_digest(rows)
    }

    fn history_limits(&self) -> HistoryLimits {
        self.0.history_limits()
    }

    fn level_max(&self) -> u8 {
        self.0.level_max()
    }

    fn sessions_max(&self) -> usize {
        self.0.sessions_max()
    }
}
