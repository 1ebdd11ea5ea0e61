//! Progress of members that receive the state.

use kv_client_protocol::api::{KvError, KvLearners, Learners};
use rpc_core::rpc::Ctx;

use crate::replica::refusal;
use crate::service::{Service, answer_by};

impl KvLearners for Service {
    async fn learners(&self, ctx: Ctx) -> Result<Learners, KvError> {
        let running = self.running.wait().await;
        let deadline = answer_by(self.runtime.now(), ctx.deadline);
        let learners = running.node.learners(deadline).await;
        Ok(Learners { learners: learners.map_err(|refused| refusal::of(refused, &running.node))? })
    }
}
