//! Methods for users, roles and logins.

use kv_client_protocol::api::{
    AuthAnswer, AuthChangeRequest, AuthChanged, AuthQuestion, AuthToken, Credentials, KvAuth, KvError,
};
use rpc_core::rpc::Ctx;

use crate::service::Service;
use crate::service::admit::admitted::Admitted;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::{Origin, WriteId};
use crate::service::users::auth;
use crate::service::users::auth::ChangeAuth;
use crate::types::Error;

impl KvAuth for Service {
    async fn auth(&self, ctx: Ctx, question: AuthQuestion) -> Result<AuthAnswer, KvError> {
        Ok(self.auth_for((&ctx).into(), question).await?)
    }

    async fn auth_change(&self, ctx: Ctx, request: AuthChangeRequest) -> Result<AuthChanged, KvError> {
        let AuthChangeRequest { cluster, session, sequence, floor, change } = request;
        let id = WriteId { cluster, session, sequence, floor };
        Ok(self.write_for((&ctx).into(), &id, ChangeAuth { users: &self.users, change }).await?)
    }

    async fn authenticate(&self, ctx: Ctx, credentials: Credentials) -> Result<AuthToken, KvError> {
        Ok(self.authenticate_for((&ctx).into(), credentials).await?)
    }
}

impl Service {
    /// Returns users, roles, or whether authentication is on.
    pub(crate) async fn auth_for(
        &self,
        origin: Origin<'_>,
        question: AuthQuestion,
    ) -> Result<AuthAnswer, Error> {
        let admitted = self.admit(origin, Operation::Auth(&question)).await?;
        let Admitted { running, deadline, .. } = admitted;
        admitted.serve(auth::answer(running, &question, deadline)).await
    }

    /// Returns a token for a user with a password.
    pub(crate) async fn authenticate_for(
        &self,
        origin: Origin<'_>,
        credentials: Credentials,
    ) -> Result<AuthToken, Error> {
        let mut admitted = self.admit(origin, Operation::Authenticate(&credentials.name)).await?;
        // A login mostly waits, and each host may have a limited number of them.
        drop(admitted.permit.take());
        let address = origin.client_address().ip();
        let Admitted { running, deadline, .. } = admitted;
        admitted.serve(self.logins().log_in(running, credentials, address, deadline)).await
    }
}
