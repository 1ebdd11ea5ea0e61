//! Calls of a client that the adapter uses. Tests implement them with a map in memory.

use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use kv_client::api::{
    AuthAnswer, AuthChange, AuthChanged, AuthQuestion, AuthToken, ChangeError, Changed, ChangesReply,
    ChangesRequest, Credentials, Health, HistoryReply, KvClient, KvHttpClient, LeasesReply, LeasesRequest,
    Login, MemberChange, ReadReply, ReadRequest, RenewRequest, Renewed, Resolved, Status, Terms, Transaction,
    VersionsRequest, WriteOp,
};
use kv_client::{Client, CommitOutcome, Endpoint, Expiry, Outcome, Refusal, Token, WriteError};
use rpc_core::rpc::{Call, CallError, Code, Never};
use serde::de::DeserializeOwned;

/// Store behind the adapter.
pub(crate) trait Store: Clone + Send + Sync + 'static {
    /// Returns the same store for requests of a client. The store decides what it may do. `address` is that of the
    /// client, if the store wants to know it.
    fn acting_for(&self, login: &Login, address: Option<SocketAddr>) -> Self;

    /// Returns the same store with another time limit for each call, which includes its retries.
    fn with_timeout(&self, timeout: Duration) -> Self;

    /// Reads a page of keys.
    fn read(&self, request: ReadRequest) -> impl Future<Output = Result<ReadReply, Refusal>> + Send;

    /// Commits a transaction exactly once. Its results may have only the first keys of the ranges that it reads.
    fn commit(&self, transaction: Transaction) -> impl Future<Output = CommitOutcome> + Send;

    /// As [`Store::commit`], for a transaction that puts one key with a new lease, which belongs to the key.
    fn commit_bound(&self, transaction: Transaction) -> impl Future<Output = CommitOutcome> + Send;

    /// As [`Store::commit`], with terms.
    fn commit_with(
        &self,
        transaction: Transaction,
        terms: Terms,
    ) -> impl Future<Output = CommitOutcome> + Send;

    /// Writes exactly once.
    fn write(&self, op: WriteOp) -> impl Future<Output = Outcome> + Send;

    /// Returns the changes after a revision, or waits for one. The answer may have no room for all previous
    /// values.
    fn changes(&self, request: ChangesRequest) -> impl Future<Output = Result<ChangesReply, Refusal>> + Send;

    /// Returns the versions of a key with their writers.
    fn history(&self, request: VersionsRequest)
    -> impl Future<Output = Result<HistoryReply, Refusal>> + Send;

    /// Extends a lease.
    fn renew(&self, request: RenewRequest) -> impl Future<Output = Result<Renewed, Refusal>> + Send;

    /// Returns a page of leases.
    fn leases(&self, request: LeasesRequest) -> impl Future<Output = Result<LeasesReply, Refusal>> + Send;

    /// Returns users, roles, or whether authentication is on.
    fn auth(&self, question: AuthQuestion) -> impl Future<Output = Result<AuthAnswer, Refusal>> + Send;

    /// Changes users or roles exactly once.
    fn change_auth(&self, change: AuthChange)
    -> impl Future<Output = Result<AuthChanged, WriteError>> + Send;

    /// Returns a token for a user with a password.
    fn authenticate(
        &self,
        credentials: Credentials,
    ) -> impl Future<Output = Result<AuthToken, Refusal>> + Send;

    /// Settles a write of unknown outcome.
    fn resolve(&self, token: Token) -> impl Future<Output = Result<Resolved, Refusal>> + Send;

    /// Changes the membership or the leader.
    fn member_change(
        &self,
        change: MemberChange,
    ) -> impl Future<Output = Result<Changed, CallError<ChangeError>>> + Send;

    /// Returns the status of the node to which this port belongs.
    fn status(&self) -> impl Future<Output = Result<Status, Refusal>> + Send;

    /// Returns the status of the node at `address` (`host:port`), and the URL of its HTTP port; `None` if it
    /// has none.
    fn member(&self, address: &str)
    -> impl Future<Output = Result<(Status, Option<String>), Refusal>> + Send;

    /// Returns whether the process and the disk of that node work.
    fn health(&self) -> impl Future<Output = Result<Health, Refusal>> + Send;

    /// Returns the client, if this store is one.
    fn client(self) -> Option<Client>;
}

/// Time limit of a request to the node itself.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

impl Store for Client {
    fn acting_for(&self, login: &Login, address: Option<SocketAddr>) -> Self {
        let client = self.acting_as(login.clone());
        address.map_or_else(|| client.clone(), |address| client.acting_from(address))
    }

    fn with_timeout(&self, timeout: Duration) -> Self {
        Self::with_timeout(self, timeout)
    }

    async fn read(&self, request: ReadRequest) -> Result<ReadReply, Refusal> {
        Self::read(self, request).await
    }

    async fn commit(&self, transaction: Transaction) -> CommitOutcome {
        Self::commit(self, transaction).first_page_only().await
    }

    async fn commit_bound(&self, transaction: Transaction) -> CommitOutcome {
        Self::commit(self, transaction).with_bound_lease().await
    }

    async fn commit_with(&self, transaction: Transaction, terms: Terms) -> CommitOutcome {
        Self::commit(self, transaction).with_terms(terms).first_page_only().await
    }

    async fn write(&self, op: WriteOp) -> Outcome {
        match op {
            // As in etcd, a put without a lease removes that of its key.
            WriteOp::Cas { key, expect, value } => self.cas_with(key, expect, value, Expiry::Never).await,
            op => Self::write(self, op).await,
        }
    }

    #[expect(deprecated, reason = "the port sends single requests for changes")]
    async fn changes(&self, request: ChangesRequest) -> Result<ChangesReply, Refusal> {
        self.next_changes(request).await
    }

    async fn history(&self, request: VersionsRequest) -> Result<HistoryReply, Refusal> {
        Self::history(self, request).await
    }

    async fn renew(&self, request: RenewRequest) -> Result<Renewed, Refusal> {
        Self::renew(self, request).await
    }

    async fn leases(&self, request: LeasesRequest) -> Result<LeasesReply, Refusal> {
        Self::leases(self, request).await
    }

    async fn auth(&self, question: AuthQuestion) -> Result<AuthAnswer, Refusal> {
        Self::auth(self, question).await
    }

    async fn change_auth(&self, change: AuthChange) -> Result<AuthChanged, WriteError> {
        Self::change_auth(self, change).await
    }

    async fn authenticate(&self, credentials: Credentials) -> Result<AuthToken, Refusal> {
        Self::authenticate(self, credentials).await
    }

    async fn resolve(&self, token: Token) -> Result<Resolved, Refusal> {
        Self::resolve(self, &token).await
    }

    async fn member_change(&self, change: MemberChange) -> Result<Changed, CallError<ChangeError>> {
        Self::member_change(self, change).await
    }

    async fn status(&self) -> Result<Status, Refusal> {
        ask(self, |node| node.status()).await
    }

    async fn member(&self, address: &str) -> Result<(Status, Option<String>), Refusal> {
        let found =
            self.addresses(address).await.map_err(|error| unreachable(format!("{address}: {error}")))?;
        let found = *found.first().ok_or_else(|| unreachable(format!("{address} has no IP address")))?;
        let status = ask_at(self, found, |node| node.status()).await?;
        let node: KvHttpClient = self.service(found);
        match node.http_address().timeout(NODE_TIMEOUT).once().await {
            Ok(answer) => Ok((status, answer.url)),
            Err(CallError::Method(never)) => match never {},
            // Earlier versions do not tell it.
            Err(CallError::Rpc(error)) if error.code == Code::MethodNotFound => Ok((status, None)),
            Err(CallError::Rpc(error)) => Err(unreachable(error.message)),
        }
    }

    async fn health(&self) -> Result<Health, Refusal> {
        ask(self, |node| node.health_local()).await
    }

    fn client(self) -> Option<Client> {
        Some(self)
    }
}

fn unreachable(detail: String) -> Refusal {
    Refusal::Unreachable { detail }
}

/// Sends a request to the client's first endpoint, which is the node itself.
async fn ask<R: DeserializeOwned + Send + 'static>(
    client: &Client,
    call: impl FnOnce(&KvClient) -> Call<R, Never>,
) -> Result<R, Refusal> {
    match client.endpoints().first().and_then(Endpoint::literal) {
        Some(node) => ask_at(client, node, call).await,
        None => Err(unreachable("the address of the node is not known".to_owned())),
    }
}

/// Sends a request to the node at an address.
async fn ask_at<R: DeserializeOwned + Send + 'static>(
    client: &Client,
    address: SocketAddr,
    call: impl FnOnce(&KvClient) -> Call<R, Never>,
) -> Result<R, Refusal> {
    let call = call(&client.node(address)).timeout(NODE_TIMEOUT).once();
    call.await.map_err(|error| match error {
        CallError::Method(never) => match never {},
        CallError::Rpc(error) => unreachable(error.message),
    })
}
