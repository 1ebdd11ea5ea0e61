//! openraft's network: sends its requests to other members as calls of `rpc-core`, over UDP.
//!
//! Every failure is reported to openraft as *unreachable*, and openraft then backs off. rpc-core has already
//! repeated lost packets at that point. There are three clients per member, so that urgent messages do not
//! wait behind others: heartbeats use the control lane (the highest priority), entries the normal lane, and snapshots the bulk lane.

use std::fmt;
use std::future::{Future, poll_fn, ready};
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use futures_util::{Stream, StreamExt};
use openraft::alias::VoteOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use rpc_core::endpoint::Lane;
use rpc_core::rpc::CallError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::messages::{self, Append, Appended, Denied, Stamped, StreamAppend, Transferred, Voted};
use super::part_window::{PART_SIZE, PartWindow};
use super::{ELECTION_ROUND_TRIPS, Network, Target, method};
use crate::consensus::freshness::Stamp;
use crate::consensus::old_copy::MemberRecords;
use crate::mvcc::SnapshotSource;
use crate::snapshot::SnapshotFile;
use crate::types::{LogId, Member, TypeConfig, command_size};

/// Maximum number of appends in flight in one stream.
const WINDOW: usize = 4;
/// Maximum number of entries in an append.
pub(crate) const APPEND_COUNT_MAX: usize = 1_024;
/// Size in bytes of the commands from which on an append may have had no room for the next one.
const APPEND_SIZE_FULL: usize = 128 * 1024;
/// Number of consecutive unanswered heartbeats after which a warning is logged.
const MISSES_UNTIL_WARNING: u32 = 10;
/// Timeout of one message about a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for verifying and installing a snapshot.
const SNAPSHOT_INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Factory of the clients of a [`Network`].
pub(crate) struct Clients(pub(crate) Arc<Network>);

impl RaftNetworkFactory<TypeConfig> for Clients {
    type Network = Client;

    async fn new_client(&mut self, id: u64, member: &Member) -> Client {
        self.client(id, member, Lane::Normal)
    }

    async fn new_heartbeat_client(&mut self, id: u64, member: &Member) -> Client {
        self.client(id, member, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, id: u64, member: &Member) -> Client {
        self.client(id, member, Lane::Bulk)
    }
}

impl Clients {
    fn client(&self, id: u64, member: &Member, lane: Lane) -> Client {
        let (network, target) = (Arc::clone(&self.0), Target::of(id, member));
        let line = Line { network, target, stamp: Mutex::default() };
        Client { line: Arc::new(line), lane, misses: AtomicU32::new(0), heartbeats: Heartbeats::default() }
    }
}

/// Client that calls one member in one lane.
pub(crate) struct Client {
    line: Arc<Line>,
    lane: Lane,
    /// Number of consecutive unanswered heartbeats.
    misses: AtomicU32,
    heartbeats: Heartbeats,
}

/// State shared by the calls of all clients to one member.
struct Line {
    network: Arc<Network>,
    target: Target,
    /// Timestamp of the member's clock in its last answer.
    stamp: Mutex<Option<Stamp>>,
}

/// Answer to the part of a snapshot at `offset`.
struct PartAnswer {
    offset: u64,
    /// Number of bytes that the follower had then, without a gap.
    received: u64,
    time: Duration,
}

/// Heartbeats in flight, each with its number.
type Heartbeats = tokio::sync::Mutex<FuturesUnordered<BoxFuture<'static, (u64, Answered)>>>;
/// Answer of a follower to an append.
type Answered = Result<Appended, CallError<Denied>>;
type Failed = RPCError<TypeConfig>;

impl Line {
    async fn call<Q: Serialize, R: DeserializeOwned + Send + 'static>(
        &self,
        method: &str,
        lane: Lane,
        timeout: Duration,
        body: Q,
    ) -> Result<R, CallError<Denied>> {
        let deadline = self.network.runtime.now() + timeout;
        self.network.call(&self.target, method, lane, deadline, body).await
    }

    fn unreachable(&self, error: &impl fmt::Display) -> Unreachable<TypeConfig> {
        Unreachable::from_string(format_args!(
            "node {} at {}: {error}",
            self.target.name.id, self.target.address
        ))
    }

    /// Sends an append, at a position in a stream or as a heartbeat. Returns its number and the answer.
    async fn append(
        &self,
        position: Option<(u64, u64)>,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> (u64, Answered) {
        let (term, member, begun) =
            (request.vote.leader_id.term, self.target.name.id, self.network.runtime.now());
        let pace = if position.is_some() { &self.network.appends } else { &self.network.heartbeats };
        let append = Append {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            commit: request.leader_commit.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            known: self.network.known(),
            stamp: *self.stamp.lock(),
            memory: if position.is_none() { self.network.acknowledged() } else { MemberRecords::default() },
        };
        let sent = self.network.acks.send(term, self.network.runtime.boot_time());
        let answer = match position {
            Some((stream, sequence)) => {
                let append = StreamAppend { stream, sequence, append };
                self.call(method::APPEND, Lane::Normal, self.network.timers.append_timeout(), append).await
            }
            None => self.call(method::HEARTBEAT, Lane::Control, self.network.answer_timeout(), append).await,
        };
        let acks = &self.network.acks;
        let answer = answer.and_then(|Stamped(appended, stamp)| {
            *self.stamp.lock() = Some(stamp);
            if !matches!(appended, Appended::HigherVote(_)) {
                acks.answered(member, sent);
            }
            match appended {
                Appended::Conflict(_) => acks.lacks(member),
                Appended::Matching(Some(_)) if !acks.proves_log(member, sent) => {
                    return Err(CallError::Method(Denied::StreamOver));
                }
                Appended::Matching(_) => pace.accepted(member, begun, self.network.runtime.now()),
                Appended::HigherVote(_) => {}
            }
            Ok(appended)
        });
        (sent.number, answer)
    }
}

impl Client {
    /// Logs when the member has missed [`MISSES_UNTIL_WARNING`] heartbeats in a row, and when it answers
    /// again.
    fn notice(&self, failure: Option<&dyn fmt::Display>) {
        let (id, address) = (self.line.target.name.id, &self.line.target.address);
        match failure {
            None if self.misses.swap(0, Ordering::Relaxed) >= MISSES_UNTIL_WARNING => {
                tracing::info!(member = id, address, "member answers again");
            }
            None => {}
            Some(error) if self.misses.fetch_add(1, Ordering::Relaxed) + 1 == MISSES_UNTIL_WARNING => {
                tracing::warn!(member = id, address, %error, "member does not answer");
            }
            Some(_) => {}
        }
    }

    /// Sends a heartbeat, and waits for an answer to this or an earlier one until the next heartbeat is due.
    ///
    /// openraft sends no heartbeat while it waits for an answer. If this call waited for its own, the
    /// heartbeats to a distant or busy follower could be further apart than the lease. openraft takes a late
    /// answer for an answer to the last heartbeat, and therefore overestimates its lease. For this reason,
    /// this crate never relies on openraft's lease without [`crate::consensus::acks`].
    ///
    /// A leader that receives nothing sends no heartbeats, because they would only prevent its followers from
    /// electing another leader.
    async fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, Failed> {
        let Line { network, target, .. } = &*self.line;
        // Ends slightly before the next heartbeat is due.
        let deadline = network.runtime.now() + network.timers.heartbeat * 9 / 10;
        network.pause(&network.heartbeats, target.name.id, Duration::ZERO).await;
        let mut on_the_way = self.heartbeats.lock().await;
        let last = network.last_sent();
        let expected = request.prev_log_id;
        if !network.is_deaf() {
            network.heartbeats.send(target.name.id, network.runtime.now(), false);
            let line = Arc::clone(&self.line);
            on_the_way.push(Box::pin(async move { line.append(None, request).await }));
        }
        // Removes all answered heartbeats. The new one is sent only when it is polled for the first time.
        let answered = poll_fn(|cx| {
            let mut heard = None;
            while let Poll::Ready(next) = on_the_way.poll_next_unpin(cx) {
                match next {
                    Some((_, Ok(higher @ Appended::HigherVote(_)))) => return Poll::Ready(Ok(higher)),
                    Some((_, Ok(matching @ Appended::Matching(_)))) => heard = Some(Ok(matching)),
                    // A distant follower answers no heartbeat before the next one. That it lacks an entry is
                    // still news as long as openraft expects the same one.
                    Some((_, Ok(Appended::Conflict(lacked)))) if expected == Some(lacked.into()) => {
                        heard = Some(Ok(Appended::Conflict(lacked)));
                    }
                    // Any other answer to an earlier heartbeat may be outdated.
                    Some((number, answer)) if number > last => {
                        heard = Some(answer.map_err(|it| it.to_string()))
                    }
                    Some(_) => {}
                    None => break,
                }
            }
            heard.map_or(Poll::Pending, Poll::Ready)
        });
        let answer = network.runtime.timeout_at(deadline, answered).await;
        let answer = answer.unwrap_or_else(|_| Err("no heartbeat was answered in time".to_owned()));
        self.notice(answer.as_ref().err().map(|error| error as &dyn fmt::Display));
        answer.map(append_result).map_err(|error| self.line.unreachable(&error).into())
    }

    /// Returns the timeout of a request in an election. openraft also accepts an answer after its own timeout.
    ///
    /// With distant members, openraft starts further pre-votes in the meantime. They do no harm: an answer to
    /// any of them counts, and an election is over before the pre-vote for the next one.
    fn election_timeout(&self, option: &RPCOption) -> Duration {
        option.hard_ttl() + self.line.network.round_trips(ELECTION_ROUND_TRIPS)
    }

    async fn ask_vote(
        &self,
        method: &str,
        request: VoteRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let request = messages::VoteRequest {
            vote: request.vote.into(),
            last: request.last_log_id.map(Into::into),
            transfer: request.leadership_transfer_from.is_some(),
        };
        let voted: Result<Voted, _> = self.line.call(method, Lane::Control, timeout, request).await;
        let Voted { vote, granted, last } = voted.map_err(|error| self.line.unreachable(&error))?;
        Ok(VoteResponse::new(VoteOf::<TypeConfig>::from(vote), last.map(LogId::from), granted))
    }

    /// Sends the parts of `file` that the follower lacks, and has it installed. Returns the follower's vote.
    async fn send_snapshot(
        &self,
        vote: VoteOf<TypeConfig>,
        file: &SnapshotFile,
    ) -> Result<VoteOf<TypeConfig>, StreamingError<TypeConfig>> {
        let offer = file.offer();
        let mut received: u64 = self.snapshot(method::SNAPSHOT_BEGIN, SNAPSHOT_TIMEOUT, offer).await?;
        let Line { network, target, .. } = &*self.line;
        let note = |received| {
            network.transfers.receive(target.name.id, received, offer.size, network.runtime.now());
        };
        note(received);
        let mut window = PartWindow::new();
        while received < offer.size {
            let before = received;
            let mut offsets = (received..offer.size).step_by(PART_SIZE);
            let mut parts = FuturesOrdered::new();
            loop {
                let room = window.size().saturating_sub(parts.len());
                parts.extend(offsets.by_ref().take(room).map(|offset| self.send_part(file, offset)));
                let Some(answer) = parts.next().await.transpose()? else { break };
                received = received.max(answer.received);
                note(received);
                // All parts up to this one are answered, so the follower has them unless it has dropped one.
                if received <= answer.offset {
                    window.dropped();
                    break;
                }
                window.answered(answer.time);
            }
            if received <= before {
                return Err(Unreachable::from_string("the follower takes no parts of the snapshot").into());
            }
        }
        let finish = messages::SnapshotFinish { name: offer.name.clone(), vote: vote.into() };
        let sent = network.acks.send(vote.leader_id.term, network.runtime.boot_time());
        let finished = self.snapshot(method::SNAPSHOT_FINISH, SNAPSHOT_INSTALL_TIMEOUT, finish).await;
        if finished.is_err() {
            // The follower would refuse a damaged file at each further attempt, too.
            file.check(&network.runtime).await;
        }
        let vote: messages::Ballot = finished?;
        if !network.acks.proves_log(target.name.id, sent) {
            // openraft offers a snapshot again. If the follower still has this one, no part is sent twice.
            return Err(Unreachable::from_string("the follower may have lost the snapshot again").into());
        }
        Ok(vote.into())
    }

    async fn send_part(
        &self,
        file: &SnapshotFile,
        offset: u64,
    ) -> Result<PartAnswer, StreamingError<TypeConfig>> {
        let Network { runtime, snapshot_reader, .. } = &*self.line.network;
        let read = file.clone();
        let bytes = snapshot_reader.run(move || read.read(offset, PART_SIZE)).await;
        let bytes = bytes.map_err(|error| NetworkError::new(&error))?;

        let sent_at = runtime.now();
        let part = messages::SnapshotPart { name: file.offer().name.clone(), offset, bytes };
        let received = self.snapshot(method::SNAPSHOT_PART, SNAPSHOT_TIMEOUT, part).await?;
        Ok(PartAnswer { offset, received, time: runtime.now() - sent_at })
    }

    async fn snapshot<Q: Serialize, R: DeserializeOwned + Send + 'static>(
        &self,
        method: &str,
        timeout: Duration,
        body: Q,
    ) -> Result<R, StreamingError<TypeConfig>> {
        let answer = self.line.call(method, Lane::Bulk, timeout, body).await;
        answer.map_err(|error| self.line.unreachable(&error).into())
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, Failed> {
        self.heartbeat(request).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, Failed>>, Failed>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let client: &Self = self;
        if client.lane == Lane::Control {
            let answers: BoxStream<'s, _> = Box::pin(input.then(|request| client.heartbeat(request)));
            return Box::pin(ready(Ok(answers)));
        }
        let line = &client.line;
        let stream = line.network.stream();
        let mut is_first = true;
        // An append without entries only reports a higher commit index. Unless a watch waits for it, it can wait for the
        // next entries or a heartbeat. Otherwise, a put by a single client would need twice as many messages.
        let is_watched = || line.network.appends.is_watched(line.target.name.id, line.network.runtime.now());
        let input = input.filter(move |request| {
            ready(mem::take(&mut is_first) || !request.entries.is_empty() || is_watched())
        });
        // openraft collects the entries of a request when it is taken, so the pause comes first.
        let requests = futures_util::stream::unfold(input, move |mut input| async move {
            let Line { network, target, .. } = &**line;
            let sync_time = network.log.sync_time(network.runtime.now());
            network.pause(&network.appends, target.name.id, sync_time).await;
            let request = input.next().await?;
            let size: usize = request.entries.iter().map(command_size).sum();
            let is_full = size >= APPEND_SIZE_FULL || request.entries.len() >= APPEND_COUNT_MAX;
            network.appends.send(target.name.id, network.runtime.now(), is_full);
            Some((request, input))
        });
        let answers = requests
            .enumerate()
            .map(move |(sequence, request)| async move {
                let (_, answer) = line.append(Some((stream, sequence as u64)), request).await;
                answer.map(append_result).map_err(|error| Failed::from(line.unreachable(&error)))
            })
            .buffered(WINDOW)
            .scan(false, |ended, answer| {
                // openraft starts a new stream after any result other than success.
                let item = (!*ended).then_some(answer);
                *ended |= !matches!(item, Some(Ok(Ok(_))));
                ready(item)
            });
        let answers: BoxStream<'s, _> = Box::pin(answers);
        Box::pin(ready(Ok(answers)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        self.ask_vote(method::VOTE, request, self.election_timeout(&option)).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        if self.line.network.awaits_successor() {
            return Err(Unreachable::from_string("the chosen successor may still take over").into());
        }
        if self.line.network.log.stall().is_blocked() {
            return Err(Unreachable::from_string("this node could not save its own vote").into());
        }
        let vote = request.vote;
        let response = self.ask_vote(method::PRE_VOTE, request, self.election_timeout(&option)).await?;
        if response.vote_granted {
            // The other member was able to vote at once, and so is this node now. Without any answer, it
            // prepares nothing: a node that was cut off must not return with a higher vote.
            self.line.network.log.prepare_vote(&vote).await.map_err(|error| self.line.unreachable(&error))?;
        }
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotSource>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut cancel = pin!(cancel);
        let send = async {
            let Line { network, target, .. } = &*self.line;
            let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
            network.transfers.begin(target.name.id, index, network.runtime.now());
            // If the snapshot is lost in the meantime, openraft requests it again after a pause.
            let file = snapshot.snapshot.file().await.map_err(Unreachable::from_string)?;
            self.send_snapshot(vote, &file).await
        };
        tokio::select! {
            biased;
            closed = &mut cancel => Err(closed.into()),
            sent = send => sent.map(SnapshotResponse::new),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failed> {
        let transfer = messages::Transfer {
            from_leader: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(Into::into),
        };
        self.line.network.expect_successor();
        let timeout = self.election_timeout(&option);
        let answer = self.line.call(method::TRANSFER, Lane::Control, timeout, transfer).await;
        match answer.map_err(|error| self.line.unreachable(&error))? {
            Transferred::Accepted => Ok(Ok(())),
            Transferred::Refused(reason) => Err(Unreachable::from_string(reason).into()),
        }
    }
}

/// Converts the answer to an append into openraft's type. A conflict carries no hint on the wire, so the leader
/// finds the last common entry by binary search.
fn append_result(appended: Appended) -> AppendResult<TypeConfig> {
    match appended {
        Appended::Matching(position) => Ok(position.map(LogId::from)),
        Appended::Conflict(position) => Err(AppendError::Conflict { log_id: position.into(), hint: None }),
        Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
    }
}
