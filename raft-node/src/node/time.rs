//! Time for simulations, which cannot afford the heartbeats of idle weeks.

use std::time::Duration;

use super::Node;
use crate::background::ticks;
use crate::machine::StateMachine;

impl<S: StateMachine> Node<S> {
    /// Advances the cluster clock by `time`, as the ticks of an idle cluster would. Returns whether that is committed, for which
    /// this node must lead. **Only for simulations:** leases expire without their holders' knowledge.
    pub async fn skip_time(&self, time: Duration) -> bool {
        ticks::skip(&self.lifecycle, &self.proposals, time).await
    }
}
