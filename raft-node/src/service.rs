//! Methods that a node serves to other nodes. Each one checks the header, and then calls openraft or this
//! crate.
//!
//! This module serves no client.

mod snapshots;
mod streams;

use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use openraft::Snapshot;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest};
use openraft::type_config::alias::VoteOf;
use raft_types::{MemberChange, RosterChange};
use rpc_core::rpc::{Ctx, Services};
use rpc_core::runtime::Instant;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use self::snapshots::Incoming;
use self::streams::{StreamName, Streams};
use crate::bootstrap::decision::report::Via;
use crate::bootstrap::introduction::Introduction;
use crate::consensus::lease::is_successor;
use crate::lifecycle::{Lifecycle, Running};
use crate::machine::StateMachine;
use crate::network::messages::{
    Append, Appended, Ask, AskAnswer, Ballot, Denied, Envelope, Header, KnownCommit, LogEntry, Publish,
    Shortage, SnapshotFinish, SnapshotPart, Stamped, StreamAppend, Supported, Transfer, Transferred,
    VoteRequest, Voted, Witness,
};
use crate::network::{SERVICE, method};
use crate::observe::spans::TraceStep;
use crate::plant;
use crate::repair::Repairer;
use crate::repair::donors::CopyRequest;
use crate::requests::defragment;
use crate::requests::learners::learners_here;
use crate::requests::membership::change_here;
use crate::requests::proposals::Proposals;
use crate::requests::propose_error::word_of;
use crate::requests::read_index;
use crate::requests::roster;
use crate::snapshot::SnapshotOffer;
use crate::types::{LogId, TypeConfig};

/// Returns this crate's methods, below [`SERVICE`]. They hold weak references, so they do not keep the node
/// alive.
pub(crate) fn services(lifecycle: &Arc<Lifecycle>, proposals: &Arc<Proposals>) -> Services {
    let donor = Arc::downgrade(lifecycle);
    let copies = Services::new().method(method::COPY, move |_, CopyRequest { cluster, from, item }| {
        let lifecycle = donor.upgrade();
        async move {
            let lifecycle = lifecycle.ok_or(Denied::NotRunning)?;
            check_cluster(lifecycle.identity().cluster, cluster)?;
            // Before Raft runs, the members are not known.
            let is_listed = |running: &Running| {
                running.member(from.id).is_some_and(|it| it.incarnation == from.incarnation)
            };
            if !lifecycle.running().is_none_or(is_listed) {
                return Err(Denied::Cluster(Some(cluster)));
            }
            lifecycle.repairer.copy(item).await.map_err(|error| Denied::Disk(error.to_string()))
        }
    });
    services_beside(copies, Arc::downgrade(lifecycle), Arc::downgrade(proposals))
}

/// Returns the same methods for a node that repairs its data before its start. All but the one for copies refuse.
pub(crate) fn services_of_rescue(own_cluster: u128, repairer: Weak<Repairer>) -> Services {
    let copies = Services::new().method(method::COPY, move |_, CopyRequest { cluster, item, .. }| {
        let repairer = repairer.upgrade();
        async move {
            check_cluster(Some(own_cluster), cluster)?;
            repairer
                .ok_or(Denied::NotRunning)?
                .copy(item)
                .await
                .map_err(|error| Denied::Disk(error.to_string()))
        }
    });
    services_beside(copies, Weak::new(), Weak::new())
}

fn check_cluster(own: Option<u128>, named: u128) -> Result<(), Denied> {
    if own == Some(named) { Ok(()) } else { Err(Denied::Cluster(own)) }
}

fn services_beside(copies: Services, lifecycle: Weak<Lifecycle>, proposals: Weak<Proposals>) -> Services {
    let (streams, incoming) = (Arc::new(Streams::default()), Arc::new(Incoming::default()));
    let (served, asked) = (Served { lifecycle: lifecycle.clone() }, lifecycle.clone());
    let methods = copies
        .method(method::HELLO, {
            let lifecycle = lifecycle.clone();
            move |ctx: Ctx, other: Introduction| {
                let lifecycle = lifecycle.upgrade();
                async move {
                    let lifecycle = lifecycle.ok_or(Denied::NotRunning)?;
                    let own = lifecycle.introduction(Some(&other));
                    lifecycle.note_greeter(&other, &ctx);
                    lifecycle.hear(other, Via::Greeting);
                    Ok::<_, Denied>(own)
                }
            }
        })
        .method(method::LEVEL, move |ctx: Ctx, ()| {
            let lifecycle = asked.upgrade();
            async move {
                let lifecycle = lifecycle.ok_or(Denied::NotRunning)?;
                lifecycle.identify_caller(ctx);
                let level = lifecycle.level_allowed();
                let program_level =
                    Some(lifecycle.engine.machine.level_max()).filter(|supported| *supported > level);
                Ok::<_, Denied>(Supported {
                    incarnation: lifecycle.identity().incarnation,
                    level,
                    program_level,
                })
            }
        })
        .method(method::ASSIGN, move |_, envelope: Envelope<()>| {
            let lifecycle = lifecycle.upgrade();
            async move { lifecycle.ok_or(Denied::NotRunning)?.assign(envelope.header).await.map(|_| ()) }
        });
    let methods = served.appends(methods, streams);
    let methods = served.elections(methods);
    let methods = served.snapshots(methods, &incoming);
    let methods = served.serve(methods, method::ASK_ALL, {
        let proposals = proposals.clone();
        move |ctx, called, asks: Vec<Ask>| {
            let proposals = proposals.upgrade();
            async move {
                let proposals = proposals.ok_or(Denied::NotRunning)?;
                let answers = asks.iter().map(|Ask(command)| proposals.propose(command, ctx.deadline));
                let answers = join_all(answers).await;
                let state = called.lifecycle.engine.applied();
                Ok(answers.into_iter().map(|answer| AskAnswer::new(answer, state)).collect::<Vec<_>>())
            }
        }
    });
    let methods = served.serve(methods, method::ASK, move |ctx, called, Ask(command): Ask| {
        let proposals = proposals.upgrade();
        async move {
            let span = called.lifecycle.spans.begin(|| served_for(method::ASK, &ctx));
            let answer = proposals.ok_or(Denied::NotRunning)?.propose(&command, ctx.deadline).await;
            span.end(word_of(&answer));
            Ok(AskAnswer::new(answer, called.lifecycle.engine.applied()))
        }
    });
    let methods =
        served.serve(methods, method::READ_INDEX, |ctx, called, witness: Option<Witness>| async move {
            let span = called.lifecycle.spans.begin(|| served_for(method::READ_INDEX, &ctx));
            let Called { lifecycle, running, header } = &called;
            let answer = read_index::answer(lifecycle, running, header.from.id, witness, ctx.deadline).await;
            span.end(answer.word());
            Ok(answer)
        });
    let methods = served.serve(methods, method::WITNESS, |_, called, ()| async move {
        called.check_disk()?;
        // The log has each vote before openraft tells anyone of it.
        called.lifecycle.log.bounds().vote.map(Ballot::from).ok_or(Denied::NotRunning)
    });
    let methods = served.serve(methods, method::CHANGE, |ctx, called, change: MemberChange| async move {
        Ok(change_here(&called.lifecycle, change, ctx.deadline).await)
    });
    let methods = served.serve(methods, method::ROSTER, |ctx, called, change: RosterChange| async move {
        Ok(roster::change_here(&called.lifecycle, change, ctx.deadline).await)
    });
    let methods =
        served.serve(methods, method::PUBLISH, |ctx, called, Publish { number, profile }| async move {
            Ok(roster::publish_here(&called.lifecycle, called.header.from.id, number, profile, ctx.deadline)
                .await)
        });
    let methods = served
        .serve(methods, method::MARKS, |_, called, ()| async move { Ok(called.lifecycle.engine.marks()) });
    let methods = served.serve(methods, method::SPACE, |_, called, ()| async move {
        called.lifecycle.space.check();
        let shortage = called.lifecycle.space.shortage();
        Ok(shortage.map(|space| Shortage { free: space.free, reserve: space.reserve() }))
    });
    let methods = served.serve(methods, method::HISTORY_BUDGET, |_, called, ()| async move {
        let Lifecycle { options, disk, engine, .. } = &*called.lifecycle;
        Ok(options.history.budget(disk, engine))
    });
    let methods = served.serve(methods, method::WATCHED, |_, called, ()| async move {
        called.running.network.watched_at(called.header.from.id);
        Ok(())
    });
    let methods = served.serve(methods, method::LEARNERS, |_, called, ()| async move {
        Ok(learners_here(&called.lifecycle, &called.running).await)
    });
    Services::new().nest(SERVICE, methods)
}

fn served_for(method: &str, ctx: &Ctx) -> TraceStep {
    TraceStep::Served { method: format!("{SERVICE}.{method}"), caller: ctx.address }
}

/// Node that serves the methods.
struct Served {
    lifecycle: Weak<Lifecycle>,
}

/// Checked call: the node that it reached, and its header.
struct Called {
    lifecycle: Arc<Lifecycle>,
    running: Running,
    header: Header,
}

impl Called {
    /// Converts a vote request into openraft's type, once this node may answer it.
    async fn election(
        &self,
        ctx: &Ctx,
        request: VoteRequest,
    ) -> Result<openraft::raft::VoteRequest<TypeConfig>, Denied> {
        self.check_disk()?;
        if !self.lifecycle.guard.pass(&self.lifecycle.runtime, ctx.deadline).await {
            return Err(Denied::NotRunning);
        }
        if !self.lifecycle.contacts.may_elect(request.last.unwrap_or_default()) {
            return Err(Denied::NotRunning);
        }
        let own = self.running.metrics.borrow_watched().vote;
        Ok(vote_request(request, &own))
    }

    /// Passes an append to openraft, and returns its answer.
    async fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> Result<Appended, Denied> {
        let answer = self.running.call(self.running.raft.append_entries(request)).await.map_err(stopped)?;
        Ok(match answer {
            Ok(last) => Appended::Matching(last.map(Into::into)),
            Err(AppendError::Conflict { log_id, .. }) => Appended::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote.into()),
        })
    }

    /// Passes a heartbeat to openraft, and answers as soon as openraft has accepted it.
    ///
    /// openraft answers a new leader only once it has synced the entries of the previous one. On a slow disk,
    /// that takes longer than the lease of the leader.
    async fn heartbeat(&self, request: AppendEntriesRequest<TypeConfig>) -> Result<Appended, Denied> {
        let leader = request.vote;
        let mut answer = pin!(self.append(request));
        // openraft processes its requests in order, so this one sees the vote after the heartbeat.
        let (sender, processed) = oneshot::channel();
        let next_request = self.running.call(async {
            self.running.raft.external_request(move |state| _ = sender.send(*state.vote_ref())).await?;
            processed.await.map_err(|_| Fatal::Stopped)
        });
        let own = tokio::select! {
            biased;
            answer = &mut answer => return answer,
            processed = next_request => processed.map_err(|_: Fatal<TypeConfig>| Denied::NotRunning)?,
        };

        // A refusal can wait in openraft's queue too, for example behind a purge of the log.
        if own != leader {
            return answer.await;
        }
        // It confirms that this node follows the leader, and no entries.
        answer.now_or_never().unwrap_or(Ok(Appended::Matching(None)))
    }

    /// Refuses a message while the disk is blocked. The sender must not count on this node, and whatever the node
    /// accepted would pile up in memory.
    fn check_disk(&self) -> Result<(), Denied> {
        if self.lifecycle.log.stall().is_blocked() {
            return Err(Denied::Disk("a sync does not return".to_owned()));
        }
        Ok(())
    }

    /// Takes note of a heartbeat that [`Called::check_disk`] has refused, without waiting for the disk.
    async fn overhear(&self, at: Instant, request: AppendEntriesRequest<TypeConfig>) {
        if self.prepare_vote(&request.vote).now_or_never() != Some(Ok(())) {
            return self.running.roles.announce(request.vote);
        }
        // If all disks stall together, this keeps the leader in office when they recover.
        if let Ok(Appended::Matching(_) | Appended::Conflict(_)) = self.heartbeat(request).await {
            self.lifecycle.freshness.set_led(at);
        }
    }

    /// Makes `vote` durable before openraft asks for it, so that openraft need not wait for the disk.
    async fn prepare_vote(&self, vote: &VoteOf<TypeConfig>) -> Result<(), Denied> {
        self.lifecycle.log.prepare_vote(vote).await.map_err(|error| Denied::Disk(error.to_string()))
    }
}

impl Served {
    /// Adds a method whose messages are sent in an envelope. `handler` is called after the envelope has been
    /// checked.
    fn serve<Q, R, F, Fut>(&self, services: Services, name: &str, handler: F) -> Services
    where
        Q: DeserializeOwned + Send + 'static,
        R: Serialize + Send + 'static,
        F: Fn(Ctx, Called, Q) -> Fut + Clone + Send + Sync + 'static,
        Fut: Future<Output = Result<R, Denied>> + Send + 'static,
    {
        let lifecycle = self.lifecycle.clone();
        services.method(name, move |ctx: Ctx, Envelope { header, body }: Envelope<Q>| {
            let (lifecycle, handler) = (lifecycle.upgrade(), handler.clone());
            async move {
                let lifecycle = lifecycle.ok_or(Denied::NotRunning)?;
                let runtime = lifecycle.runtime.clone();
                let arrived_at = runtime.now();
                let handled = async {
                    let running =
                        lifecycle.enter(header).await.inspect_err(|_| lifecycle.ask_caller(header, &ctx))?;
                    lifecycle.acquaint(&running, &header, &ctx).await?;
                    running.network.return_paths.note(header.from.incarnation, &ctx, arrived_at, None);
                    handler(ctx, Called { lifecycle, running, header }, body).await
                };
                runtime.enter(handled).await
            }
        })
    }

    fn appends(&self, services: Services, streams: Arc<Streams>) -> Services {
        let services = self.serve(services, method::APPEND, move |ctx, called, append: StreamAppend| {
            let streams = Arc::clone(&streams);
            async move {
                let StreamAppend { stream, sequence, append } = append;
                let at = called.lifecycle.runtime.now();
                let name = StreamName {
                    node: called.header.from.id,
                    process: ctx.client_id,
                    stream,
                    is_inherited: append.stamp.is_some_and(|stamp| !called.lifecycle.freshness.is_own(stamp)),
                };
                let request = receive(&called.lifecycle, append)?;
                called.check_disk().inspect_err(|_| called.running.roles.announce(request.vote))?;
                called.prepare_vote(&request.vote).await?;
                if !defragment::wait_for_space(&called.lifecycle, ctx.deadline).await {
                    return Err(Denied::Disk("it is full, and is getting space back".to_owned()));
                }
                let turn = streams.turn(name, sequence).await.ok_or(Denied::StreamOver)?;
                let answer = turn.pass(called.append(request)).await?;
                Ok(stamped(&called.lifecycle, at, answer))
            }
        });
        self.serve(services, method::HEARTBEAT, |_, called, append: Append| async move {
            let (at, request) = (called.lifecycle.runtime.now(), receive(&called.lifecycle, append)?);
            if let Err(denied) = called.check_disk() {
                called.overhear(at, request).await;
                return Err(denied);
            }
            called.prepare_vote(&request.vote).await?;
            Ok(stamped(&called.lifecycle, at, called.heartbeat(request).await?))
        })
    }

    fn elections(&self, services: Services) -> Services {
        let services = self.serve(services, method::VOTE, |ctx, called, request: VoteRequest| async move {
            let (request, running) = (called.election(&ctx, request).await?, &called.running);
            Ok(voted(running.call(running.raft.vote(request)).await.map_err(stopped)?))
        });
        let services =
            self.serve(services, method::PRE_VOTE, |ctx, called, request: VoteRequest| async move {
                let (request, running) = (called.election(&ctx, request).await?, &called.running);
                if running.network.awaits_successor() {
                    return Err(Denied::NotRunning);
                }
                let vote = request.vote;
                let response = running.call(running.raft.pre_vote(request)).await.map_err(stopped)?;
                if response.vote_granted {
                    // An election gives each vote little time. A candidate repeats the same pre-vote until the
                    // members can vote at once, however slow their disks are.
                    called.prepare_vote(&vote).await?;
                }
                Ok(voted(response))
            });
        self.serve(services, method::TRANSFER, |_, called, transfer: Transfer| async move {
            called.check_disk()?;
            if !called.lifecycle.may_stand() {
                return Err(Denied::NotRunning);
            }
            called.running.network.expect_successor();
            let last = transfer.last.map(LogId::from);
            let request = TransferLeaderRequest::new(transfer.from_leader.into(), transfer.to, last);
            let answer = called.running.call(called.running.raft.handle_transfer_leader(request)).await;
            let answer = answer.map_err(|_| Denied::NotRunning)?;
            Ok(answer
                .map_or_else(|error| Transferred::Refused(error.to_string()), |()| Transferred::Accepted))
        })
    }

    fn snapshots(&self, services: Services, incoming: &Arc<Incoming>) -> Services {
        let (begun, parts, finished) = (Arc::clone(incoming), Arc::clone(incoming), Arc::clone(incoming));
        let services =
            self.serve(services, method::SNAPSHOT_BEGIN, move |_, called, offer: SnapshotOffer| {
                let incoming = Arc::clone(&begun);
                async move {
                    called.check_disk()?;
                    incoming.begin(&called.lifecycle.engine, offer).await
                }
            });
        let services = self.serve(services, method::SNAPSHOT_PART, move |_, called, part: SnapshotPart| {
            let incoming = Arc::clone(&parts);
            async move {
                called.check_disk()?;
                incoming.part(part).await
            }
        });
        self.serve(services, method::SNAPSHOT_FINISH, move |_, called, finish: SnapshotFinish| {
            let incoming = Arc::clone(&finished);
            async move {
                let (meta, snapshot) = incoming.finish(&finish.name).await?;
                let vote: VoteOf<TypeConfig> = finish.vote.into();
                let index = meta.last_log_id.map_or(0, |id| id.index);
                called.lifecycle.runtime.trace(|| format!("install snapshot {}", finish.name));
                let snapshot = Snapshot { meta, snapshot: snapshot.into() };
                let running = &called.running;
                let installed = running.call(running.raft.install_full_snapshot(vote, snapshot)).await;
                let own = installed.map_err(|_| Denied::NotRunning)?.vote;
                if own <= vote {
                    // openraft answers immediately if it knows that the entries of the snapshot are committed,
                    // even before they are applied.
                    called.lifecycle.engine.wait_applied(index).await.map_err(|_| Denied::NotRunning)?;
                }
                Ok(Ballot::from(own))
            }
        })
    }
}

/// Converts an append into openraft's type, and records the leader's commit index and quorum age.
fn receive(lifecycle: &Lifecycle, append: Append) -> Result<AppendEntriesRequest<TypeConfig>, Denied> {
    let entries: Result<Vec<_>, Denied> = append.entries.into_iter().map(LogEntry::into_entry).collect();
    let leader_commit = append.commit.map(LogId::from);
    if !append.memory.is_empty() {
        lifecycle.contacts.remember(&append.memory);
    }
    if Some(append.vote.into()) > lifecycle.log.bounds().vote {
        lifecycle.freshness.set_elected(lifecycle.runtime.boot_time());
    }
    if let (Some(KnownCommit { commit, age_us }), Some(stamp)) = (append.known, append.stamp) {
        let (now, quorum_ack_age) = (lifecycle.runtime.boot_time(), Duration::from_micros(age_us));
        lifecycle.freshness.hear_since(now, stamp, Some(commit), quorum_ack_age);
    }
    Ok(AppendEntriesRequest {
        vote: append.vote.into(),
        prev_log_id: append.previous.map(LogId::from),
        entries: entries?,
        leader_commit,
    })
}

/// Returns the answer to an append that arrived `at` this time, with a timestamp of this node's clock.
fn stamped(lifecycle: &Lifecycle, at: Instant, appended: Appended) -> Stamped {
    if !matches!(appended, Appended::HigherVote(_)) {
        lifecycle.freshness.set_led(at);
    }
    Stamped(appended, lifecycle.freshness.stamp(lifecycle.runtime.boot_time()))
}

/// Converts a vote request into openraft's type. `own` is this node's vote.
fn vote_request(request: VoteRequest, own: &VoteOf<TypeConfig>) -> openraft::raft::VoteRequest<TypeConfig> {
    let vote: VoteOf<TypeConfig> = request.vote.into();
    let mut last = request.last.map(LogId::from);
    if plant::VOTE_FOR_SHORTER_LOG.is_planted() {
        last = Some(LogId { leader_id: vote.leader_id, index: u64::MAX });
    }
    // The message does not name the leader that asked for the transfer, so the terms decide.
    let leadership_transfer_from = (request.transfer && is_successor(&vote, own)).then_some(*own);
    openraft::raft::VoteRequest { vote, last_log_id: last, leadership_transfer_from }
}

fn voted(response: openraft::raft::VoteResponse<TypeConfig>) -> Voted {
    Voted {
        vote: response.vote.into(),
        granted: response.vote_granted,
        last: response.last_log_id.map(Into::into),
    }
}

fn stopped(_: RaftError<TypeConfig>) -> Denied {
    Denied::NotRunning
}
