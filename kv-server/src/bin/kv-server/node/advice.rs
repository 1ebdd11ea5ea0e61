//! The surroundings of a node on a real machine. Its advice becomes commands that can be typed as they are printed.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use kv_client::SystemNames;
use kv_client::shell::{command_line, quote};
use kv_server_cluster::data_dir::names::MEMBER;
use kv_server_cluster::startup::{Advice, Notice, Surroundings};
use raft_node::startup::{Absent, Obstacle};
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::names::Resolver;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::runtime::BoxFuture;

use super::data_folder;
use super::etcd_member::EtcdMember;
use super::peer_port::Peers;
use crate::process::{notify, output};

/// Settings of a node that its commands contain.
pub(crate) struct Console {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) data: PathBuf,
    pub(crate) key_file: Option<PathBuf>,
    /// Set if the operator has `etcdctl`.
    pub(crate) etcd: Option<EtcdMember>,
    /// Set if the peer port has a TCP side.
    pub(crate) peers: Option<Peers>,
}

impl Surroundings for Console {
    fn socket(&self) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(UdpSocket::any()?))
    }

    fn names(&self) -> Arc<dyn Resolver> {
        self.peers.as_ref().map_or_else(|| Arc::new(SystemNames) as _, Peers::names)
    }

    fn answers_tcp(&self, address: SocketAddr) -> BoxFuture<bool> {
        let peers = self.peers.clone();
        Box::pin(async move {
            OptionFuture::from(peers.as_ref().map(|it| it.answers(address))).await == Some(true)
        })
    }

    fn distrust(&self, address: SocketAddr) -> Option<String> {
        self.peers.as_ref()?.distrust(address)
    }

    fn tell(&self, sentence: &str) {
        output::tell(sentence);
    }

    fn serves(&self) {
        // Scripts and units for etcd wait for this moment.
        if self.etcd.is_some() {
            tracing::info!("ready to serve client requests");
            notify::ready();
        }
    }

    fn advise(&self, notice: Option<&Notice>) {
        if let Some(notice) = notice {
            output::tell(&self.text(notice));
        }
    }
}

impl Console {
    /// Returns the cause and the next command.
    pub(crate) fn text(&self, Notice { cause, advice }: &Notice) -> String {
        let next = match (advice, &self.etcd) {
            (Advice::Add(_), Some(etcd)) => format!("Check that it was added with:\n  {}", etcd.adding),
            (Advice::TakeBack(_), Some(etcd)) => format!(
                "Stop it. To take it back, empty its directory and add it with these commands, and then start it with \
                 --initial-cluster-state existing:\n  {}\n  {}",
                self.set_aside(),
                etcd.adding
            ),
            (Advice::Replace { member, .. }, Some(etcd)) => etcd.replacement(*member),
            (Advice::RegainQuorum(members), Some(_)) => format!(
                "Start the other members ({}). If most are lost for good, start the survivor that is furthest ahead with \
                 --force-new-cluster, {GIVES_UP_ABSENT}",
                members.join(", ")
            ),
            (Advice::StartRestorers(absent), Some(_)) => format!(
                "Another member could be serving. {}. If one is gone for good, start this node with --force-new-cluster, \
                 {GIVES_UP_ABSENT}",
                remedies(absent)
            ),
            _ => self.next_step(advice),
        };
        format!("{cause}. {next}")
    }

    fn next_step(&self, advice: &Advice) -> String {
        let client =
            |members: &[String]| command_line("kv-client", &members.join(","), self.key_file.as_deref());
        let add = |members| format!("{} member add {}", client(members), quote(&self.address));
        let set_aside = self.set_aside();
        match advice {
            Advice::StartFounders(absent) if absent.iter().all(|it| it.obstacle.yields_to_order()) => {
                format!(
                    "These members bootstrap no empty cluster in the place of one that had data. {}. To give that data up and \
                 start empty, leave all members running, and run this on this machine or in this container:\n  \
                 kv-server start-over {}",
                    remedies(absent),
                    data_folder::quoted(&self.data)
                )
            }
            Advice::StartFounders(absent) => format!(
                "A new cluster waits for all its founders, because a missing one may have the data of an earlier \
                 cluster. {}",
                remedies(absent)
            ),
            Advice::StartRestorers(absent) => format!(
                "Another member could be serving. {}. If one is gone for good, stop this node, type this, and restore \
                 again without that member in --members, {GIVES_UP_ABSENT}:\n  {set_aside}",
                remedies(absent)
            ),
            Advice::StartHeirs(absent) => format!(
                "Another member may have later writes. {}. If one is gone for good, start all the others, and then restart the \
                 one that still prints this line with --force-new-cluster, {GIVES_UP_ABSENT}",
                remedies(absent)
            ),
            Advice::RegainQuorum(members) => format!(
                "Start the other members ({}). If most are lost for good, \
                 make a new cluster from the surviving directory that is furthest ahead, {GIVES_UP_ABSENT}: see \
                 `kv-server recover DIR --dry-run`",
                members.join(", ")
            ),
            Advice::AwaitNames(members) => format!(
                "It is waiting for DNS, which has no address for {}. That is normal while pods or containers start. If it \
                 lasts, check that these members run and that DNS works (docs/guides/troubleshooting.md)",
                members.join(", ")
            ),
            Advice::Reconnect(leader) => format!(
                "No data is at risk. Check that the leader ({leader}) can resolve {}, and can reach it over UDP",
                self.address
            ),
            Advice::Revive(address) => format!(
                "Keep the data of {address}: setting it aside gives up all writes since the swap. Start the other members \
                 of its cluster. If their data is lost, stop all members that print this line, restart {address} with \
                 --force-new-cluster, and add them again with empty directories"
            ),
            Advice::MountData(address) => format!(
                "Stop this node, check that the right volume is mounted at {}, and start it again. If the cluster here is \
                 the one that you want, stop {address} and the other members that wait, run `kv-server set-aside DIR` \
                 there, and start them, which gives up their data. If they are gone for good, use --force-new-cluster here, \
                 or `{}`. \
                 If this member's volume is lost, give up the writes made here: stop this node, \
                 run this, and start it again:\n  {set_aside}",
                self.data.display(),
                self.keep()
            ),
            Advice::Reclaim(folder) if folder == MEMBER => format!(
                "Start the other members. If none of them has data any more, go back to the moment of the swap, which gives up \
                 all later writes: stop each member, run this, and start it again:\n  {set_aside}"
            ),
            Advice::Reclaim(folder) => format!(
                "Start the other members. If none of them has data any more, find the one that is furthest ahead with \
                 `kv-server recover {} --dry-run`. Stop that one, run this there, and start it again. The first command \
                 alone gives up those keys:\n  {}",
                data_folder::quoted(&self.data.join(folder)),
                self.recover(folder),
            ),
            Advice::Choose(members) => format!(
                "To keep this data, start the other members ({}). If the other cluster has taken over on purpose, give up the \
                 writes that only this node has: stop it, run this, and start it again:\n  {set_aside}\nOnly if those members \
                 are lost and you want this data: stop this node and the other cluster, set that cluster's data aside, and run \
                 `{}` here",
                members.join(", "),
                self.keep()
            ),
            Advice::Add(members) => format!("Type this:\n  {}", add(members)),
            Advice::TakeBack(members) => format!("Stop it, or take it back:\n  {}", add(members)),
            Advice::Resize(members) => {
                format!(
                    "If it should be a member, order a size N above its number:\n  {} member resize N",
                    client(members)
                )
            }
            Advice::Replace { id, members, .. } => format!(
                "It takes no part until it is replaced. Leave it running and type this, or start it with \
                 --replace-lost:\n  {} member replace {id}",
                client(members)
            ),
            Advice::FinishReplacing { id, members } => {
                format!("If the command has ended, type it again:\n  {} member replace {id}", client(members))
            }
            Advice::FreeSpace(folders) => {
                let paths: Vec<String> =
                    folders.iter().map(|it| data_folder::quoted(&self.data.join(it))).collect();
                format!(
                    "Enlarge the disk. Or, if the other members serve and you need nothing from that data, delete it:\n  rm -r {}",
                    paths.join(" ")
                )
            }
            // These end the process, and an error is one line. The other members may be a healthy quorum, so the recipe that gives
            // them up comes last.
            Advice::Rejoin => format!(
                "The other members have all its writes. If you have the data directory of the newer node, start with that. \
                 Otherwise start this node with --replace-lost, or run this and start it again: {set_aside}"
            ),
            Advice::SetAside => format!(
                "Choose the side to keep. To take the other members' data, and give up the writes that only this node has, run \
                 `{set_aside}` while it is stopped, and start it again. To keep this data instead, and give up the writes that \
                 only they have, stop them, set their data aside, run `{}` here, and add them again",
                self.keep()
            ),
            Advice::Salvage => format!(
                "It has stopped, and keeps the writes that only it has (docs/guides/disaster-recovery.md, \"Two histories\", shows how to \
                 read them). To rejoin without these writes, run `{set_aside}`, and start it again. To keep this data instead of \
                 the other side's, stop the other members, set their data aside, run `{}` here, and add them again",
                self.keep()
            ),
            Advice::Discard => format!(
                "Two copies must not vote. To make this node another member, type this, give it a name or id of its \
                 own, and add it: {set_aside}"
            ),
        }
    }

    /// Returns the commands that make a new cluster of the node's present data.
    fn keep(&self) -> String {
        let next = data_folder::at(&self.data).next_aside();
        self.recover(next.as_deref().unwrap_or("set-aside-N"))
    }

    /// Returns the commands that make a new cluster of the data in a set-aside folder.
    fn recover(&self, folder: &str) -> String {
        format!(
            "{} && kv-server recover {} --data {} --id {} --members {}",
            self.set_aside(),
            data_folder::quoted(&self.data.join(folder)),
            data_folder::quoted(&self.data),
            self.id,
            quote(&format!("{}={}", self.id, self.address)),
        )
    }

    fn set_aside(&self) -> String {
        format!("kv-server set-aside {}", data_folder::quoted(&self.data))
    }
}

/// Returns a sentence for each kind of obstacle.
fn remedies(absent: &[Absent]) -> String {
    let remedy = |member: &Absent| match member.obstacle {
        Obstacle::Silent => "Start every member with this program, and its UDP port open",
        Obstacle::Empty => {
            "Mount the volumes of the members without data, or put their directories of etcd back"
        }
        Obstacle::Number(_) | Obstacle::List(_) => {
            "Give all members the same list, and each its own id or name"
        }
        Obstacle::Token => {
            "Give all members the same token. A member that has a cluster keeps that cluster's token: use it here to \
             join, or give up all data of that member with `kv-server set-aside DIR`"
        }
        Obstacle::Data(_) => {
            "Check that each member has the right volume, and choose one side. On each member of the other side, stop \
             the node, run `kv-server set-aside DIR`, and start it, which gives up the writes that only that side has"
        }
        Obstacle::KnowsCluster(_) | Obstacle::Objection(_) => {
            "Check that their volumes are mounted, and that they can reach any backups. If the volumes are lost, restore a \
             backup (docs/guides/disaster-recovery.md)"
        }
        Obstacle::AwaitsRestore => {
            "Stop the member with the lowest id, type `kv-server set-aside DIR` and the same `restore` or `recover` there, and \
             start it. To start empty instead, run only `set-aside` on each member that expects a restore"
        }
    };
    let mut remedies: Vec<&str> = absent.iter().map(remedy).collect();
    remedies.sort_unstable();
    remedies.dedup();
    remedies.join(". ")
}

const GIVES_UP_ABSENT: &str = "which gives up any writes that only the missing members have";
