//! Starts a node from its data directory, and runs it until it stops. The binary and the simulation both run this.
//!
//! The decisions are made without I/O: that of [`crate::data_dir`] before the storage is opened, and that of [`raft_node::startup`]
//! from then on. This module supplies their settings, keeps nodes from starting empty by accident (`bootstrap`, `evidence`),
//! re-adds a node that lost its data (`rejoin`), and calls that off if the data returns (`abandoned`). It says what an operator
//! has to do (`notice`), and why a member does not answer (`reach`). A node that has stopped records why (`ending`), and may
//! give up damaged data for a copy from the others (`rebuild`, `old_copies`).
//!
//! This module parses no flags, and prints nothing itself.

mod abandoned;
mod advice;
mod bootstrap;
mod ending;
mod evidence;
mod force;
mod notice;
mod old_copies;
mod reach;
mod rebuild;
mod rejoin;
mod removal;
mod serving;
mod setup;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join5};
use raft_node::disk::Disk;
use raft_node::resolver::NameCache;
use raft_node::startup::{Decision, Refusal, StartupSettings};
use rpc_core::driver::DatagramSocket;
use rpc_core::runtime::BoxFuture;

pub use self::advice::{Advice, Notice};
use self::ending::Ending;
pub use self::evidence::Evidence;
pub use self::setup::{StartupConfig, Surroundings};
use crate::data_dir::Occupant;
use crate::server::{Server, ServerConfig, StartError};

/// End of a process that no signal has asked for.
#[derive(Clone, Debug)]
pub enum End {
    /// The node must start again, which sets its directory aside.
    Restart,
    /// The node must start again as the only member of a new cluster with its data, as [`StartupSettings::is_forced`] asks.
    Recover,
    /// The directory must not be served here.
    Refused(Notice),
    /// The node's data is lost, and it runs as `etcd`.
    Lost(Notice),
    /// The data is damaged.
    Damaged(String),
    /// The disk or the socket has failed.
    Failed(String),
}

/// Next step of a start that has found damaged data.
#[derive(Clone, Debug)]
pub enum AfterDamage {
    /// The data is not given up, so the start fails.
    Keep,
    /// An order gives it up, but the other members do not serve without it, for this reason.
    Needed(String),
    /// An order or `replace_lost` gives it up. The process ends, and the next one sets it aside.
    End(End),
}

impl StartupConfig {
    /// Returns why the node must not start, if its evidence shows that an outdated volume is back.
    pub fn outdated_data(&self) -> Option<String> {
        let evidence = self.evidence.as_ref()?;
        // The start reports a data directory that cannot be read.
        let Ok(Occupant::Member(cluster)) = self.data_dir.occupant() else { return None };
        evidence.refusal(cluster)
    }

    /// Starts the node.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub async fn start(&self, disk: Disk, socket: Box<dyn DatagramSocket>) -> Result<Server, StartError> {
        let standing = &self.standing;
        match self.data_dir.set_fence(!self.allows_etcd_rollback) {
            Ok(()) => {}
            // A member must be able to start on a full disk, also right after an update.
            Err(error) if standing.has_served => {
                tracing::warn!(%error, "etcd is not kept out of the data directory")
            }
            Err(error) => return Err(StartError::Disk(error)),
        }

        // An order holds only for the process that was running when it was given.
        self.data_dir.take_start_over().map_err(StartError::Disk)?;

        let listen = socket.local_addr();
        let startup = StartupSettings {
            listen_time: if listen.ip().is_loopback() {
                Duration::ZERO
            } else {
                LISTEN_TIME + self.server.startup.listen_time
            },
            home: standing.home.clone(),
            awaits_restore: standing.awaits_restore,
            has_set_aside: standing.has_set_aside,
            objection: bootstrap::first_objection(self),
            is_forced: standing.is_forced,
            needs_majority: standing.has_taken_over,
            further: self.unlisted(),
            ..self.server.startup.clone()
        };
        let mut config = self.server.clone();
        config.node.joining |= standing.keys_in.is_some() || standing.is_rebuilding;
        // Read every row: the damage may be in one that a start does not need.
        config.node.engine.verify |= self.rebuild;

        let runtime = self.runtime.clone();
        let names = Arc::new(NameCache::with_resolver(runtime.clone(), listen, self.surroundings.names()));
        // Each counts as a repair, so that the alert about the disk fires.
        let rebuilds = self.data_dir.state().map(|state| state.recent_rebuilds(runtime.wall_ms()));
        let repair_count = rebuilds.map_or(0, |times| times.len() as u64);
        let config = ServerConfig { startup, repair_count, ..config };
        let server = Server::start_boxed(runtime, disk, socket, config, names).await?;
        self.mark_data_dir();
        Ok(server)
    }

    /// Tells the operator of a node that lacks space which data it has set aside, if any.
    pub fn advise_on_space(&self) {
        old_copies::advise(self);
    }

    /// Decides what happens to data that has turned out to be damaged at the start. `disk` is its storage, if that has opened.
    pub async fn after_damage(&self, disk: Option<&Disk>, damage: &str) -> AfterDamage {
        if self.rebuild || self.standing.is_readded {
            return self.obey_order(damage).await;
        }
        let data = self.data_dir.damaged_data(disk);
        if !rebuild::is_wanted(self, &data) {
            return AfterDamage::Keep;
        }
        if data.cluster.is_none() && data.is_blank {
            return AfterDamage::End(self.wipe(&format!("{damage}. It had received no data")));
        }
        match ending::prepare_at_start(self, &data).await {
            Ending::Rebuild => AfterDamage::End(self.announce_rebuild(damage)),
            Ending::Recorded => AfterDamage::Keep,
        }
    }

    /// Gives damaged data up as an operator has ordered, whichever cluster the other members have.
    async fn obey_order(&self, damage: &str) -> AfterDamage {
        match self.check_quorum_of_others().await {
            Ok(()) if self.rebuild => {
                AfterDamage::End(self.wipe(&format!("{damage}. --rebuild gives up the damaged data")))
            }
            Ok(()) => AfterDamage::End(
                self.wipe(&format!("{damage}. member/ was deleted, and the data is damaged")),
            ),
            Err(refusal) if self.rebuild => AfterDamage::Needed(refusal),
            Err(_) => AfterDamage::Keep,
        }
    }

    fn announce_rebuild(&self, damage: &str) -> End {
        self.surroundings.tell(&format!(
            "{damage}. The other members serve, so this one sets its data aside and copies theirs. Check its disk"
        ));
        End::Restart
    }

    /// Checks by a linearizable read that the other members are a quorum without this node.
    async fn check_quorum_of_others(&self) -> Result<(), String> {
        let others = self.server.others();
        if others.is_empty() {
            return Err("no other member is listed".to_owned());
        }
        let contact = self.contact(&others)?;
        contact.client.get("rebuild").await.map(drop).map_err(|refusal| refusal.to_string())
    }

    /// Lets the next start set the data aside.
    fn wipe(&self, cause: &str) -> End {
        self.surroundings.tell(&format!("{cause}, so the node starts empty"));
        match self.data_dir.begin_wipe() {
            Ok(()) => End::Restart,
            Err(error) => End::Failed(error.to_string()),
        }
    }

    /// Accompanies the started node until its process must end. Never completes after a shutdown.
    pub fn attend(&self, server: &Server) -> BoxFuture<End> {
        let startup = self.clone();
        let server = server.clone();
        Box::pin(async move {
            let duties = async {
                join5(
                    join(bootstrap::guard(&startup, &server), serving::attend(&startup, &server)),
                    join(
                        rejoin::take_place(&startup, &server),
                        abandoned::remove_successor(&startup, &server),
                    ),
                    reach::keep_explaining(&startup, &server),
                    old_copies::delete_spare(&startup, &server),
                    old_copies::watch_space(&startup, &server),
                )
                .await;
                std::future::pending().await
            };
            let reason = tokio::select! {
                biased;
                reason = server.fatal() => reason,
                end = startup.keep_advising(&server) => return end,
                () = force::until_due(&startup, &server) => return End::Recover,
                end = duties => return end,
            };
            match ending::prepare(&startup, &server, &reason).await {
                Ending::Rebuild => startup.announce_rebuild(&reason),
                Ending::Recorded => startup.end_of(&server, reason),
            }
        })
    }

    fn end_of(&self, server: &Server, reason: String) -> End {
        let decision = server.node().decision();
        if server.is_damaged() {
            return End::Damaged(reason);
        }
        if !server.is_foreign() {
            return End::Failed(reason);
        }
        if self.standing.is_readded
            && !self.data_dir.has_intact_mark()
            && matches!(decision, Decision::Refuse(Refusal::Superseded { .. } | Refusal::Foreign { .. }))
        {
            return self.wipe("member/ was deleted, and another cluster has replaced this node's");
        }
        // The replacement was committed by a quorum, which has every write that this data has acknowledged.
        if let Decision::Refuse(refusal @ Refusal::Replaced { .. }) = &decision
            && self.replaces_lost()
        {
            return self.wipe(&format!("{refusal}. It is outdated"));
        }
        match notice::of(self, server, &decision) {
            Some(notice) => End::Refused(notice::with_extents(server, &decision, notice)),
            None => End::Restart,
        }
    }

    /// Reports each cause that keeps the node from serving, once it has lasted. Returns if one ends the process.
    async fn keep_advising(&self, server: &Server) -> End {
        let mut current = None;
        let mut since = self.runtime.now();
        let mut is_told = false;
        loop {
            let decision = server.node().decision();
            let notice = match decision {
                Decision::Resume if server.node().lacks_majority() => Some(notice::gathering(self)),
                Decision::Resume => removal::notice(self, server, current.as_ref()).await,
                // The end of the process reports these, when they are durable.
                Decision::Refuse(_) | Decision::Leave(_) => None,
                // An operator may kill the node as soon as it reports something.
                _ if !server.node().has_recorded(&decision) => None,
                _ => notice::of(self, server, &decision),
            };
            if notice != current {
                self.surroundings.advise(None);
                current = notice;
                since = self.runtime.now();
                is_told = false;
            }

            if let Some(notice) = &current {
                let lasted = self.runtime.now() - since;
                if self.standing.is_cleaned_up && matches!(notice.advice, Advice::TakeBack(_)) {
                    return self.wipe("member/ was deleted, and the cluster has removed this node");
                }
                if self.ends_if_lost() && matches!(notice.advice, Advice::Replace { .. }) {
                    if lasted >= LOST_TIME {
                        return End::Lost(notice.clone());
                    }
                } else if !is_told && lasted >= notice.advice.grace_period() {
                    self.surroundings.advise(Some(&notice::with_extents(server, &decision, notice.clone())));
                    is_told = true;
                }
            }
            self.runtime.sleep(if server.node().has_data() { IDLE_INTERVAL } else { INTERVAL }).await;
        }
    }
}

/// Time for which a node that other machines can reach listens before it begins a cluster. A leader calls a silent
/// member several times in it.
const LISTEN_TIME: Duration = Duration::from_millis(800);
/// Time for which the cluster must refuse an empty node before it gives up. A member that has not yet heard of a
/// removal refuses it for a moment.
const LOST_TIME: Duration = Duration::from_secs(3);
/// Times between two looks at a node without data, and at one with data.
const INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
