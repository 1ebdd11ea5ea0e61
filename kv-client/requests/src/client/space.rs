//! Space that the keys below a prefix take.

use crate::api::{KvClient, SpaceReply, SpaceRequest};
use crate::client::Client;
use crate::outcome::Refusal;
use crate::request::retry::Kind;

impl Client {
    /// Returns the space below a prefix, with its largest children.
    ///
    /// # Errors
    /// Fails if no node answers in time, or the client is not allowed to read the whole prefix.
    pub async fn space(&self, request: SpaceRequest) -> Result<SpaceReply, Refusal> {
        self.ask(Kind::Question, |node: &KvClient| node.space(request.clone())).await
    }
}
