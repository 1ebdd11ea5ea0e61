//! Start of a node: its data, its socket, its features, and last its service.

use std::sync::Arc;

use kv_backup::Archive;
use kv_server_machine::KvMachine;
use kv_server_node::service::admit::members_only::MEMBER_LABEL;
use kv_server_node::service::{Running, Service, services};
use raft_node::disk::Disk;
use raft_node::resolver::KnownAddresses;
use raft_node::{Node, StartError};
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::fault::{FaultySocket, LinkFaults};
use rpc_core::peer::Peer;
use rpc_core::rpc::Services;
use rpc_core::runtime::{BoxFuture, Runtime};

use super::config::{BackupOptions, ServerConfig};
use super::opening::{Opening, explain_shortage};
use super::user_methods::UserMethods;
use super::{Server, method_class};
use crate::backup::Backups;
use crate::methods::Features;
use crate::size::applicant::Applicant;
use crate::size::leader::Sizing;
use crate::standby::Replicator;

impl Server {
    /// Starts a node with its data on `disk` and its traffic through `socket`. It serves requests as soon as
    /// its cluster does.
    ///
    /// Its identity is durable before it sends the first datagram.
    ///
    /// # Errors
    /// Fails if the configuration is inconsistent, or if the disk fails, is damaged or belongs to another
    /// node.
    pub async fn start(
        runtime: Runtime,
        disk: Disk,
        socket: impl DatagramSocket,
        config: ServerConfig,
        resolver: Arc<dyn KnownAddresses>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(runtime, disk, Box::new(socket), config, resolver).await
    }

    /// As [`Server::start`]. The longer futures of this type are trait objects, so that they are compiled
    /// with this crate and not again with each program.
    pub(crate) fn start_boxed(
        runtime: Runtime,
        disk: Disk,
        socket: Box<dyn DatagramSocket>,
        config: ServerConfig,
        resolver: Arc<dyn KnownAddresses>,
    ) -> BoxFuture<Result<Self, StartError>> {
        Box::pin(start(runtime, disk, socket, config, resolver))
    }
}

async fn start(
    runtime: Runtime,
    disk: Disk,
    socket: Box<dyn DatagramSocket>,
    config: ServerConfig,
    resolver: Arc<dyn KnownAddresses>,
) -> Result<Server, StartError> {
    let faults = config.enable_faults.then(|| LinkFaults::new(runtime.random_u64()));
    let service = Arc::new(Service::new(
        &config.service,
        &config.node,
        &config.transport,
        runtime.clone(),
        faults.clone(),
    ));
    let sizing = Sizing::new(config.size.as_ref().map(|size| size.pattern.clone()));
    let features = Arc::new(Features::new(Arc::clone(&service), sizing));

    let files = Arc::clone(&disk.files);
    let user_methods = UserMethods::default();
    let start_peer = |of_raft: Services, socket: Box<dyn DatagramSocket>| {
        let methods = of_raft.merge(services(&service)).merge(features.services());
        serve(&config, &service, methods, user_methods.clone(), socket, faults.clone())
    };
    let opening = Opening { runtime: &runtime, disk, config: &config, resolver: &resolver };
    let (boot, socket) = opening.open(socket, &start_peer).await.map_err(explain_shortage)?;
    boot.count_repairs(config.repair_count);
    if let Some(level) = config.level_max {
        boot.hold_level(level)?;
    }
    let peer = start_peer(boot.services(), socket)?;
    let node = boot.start(peer.clone(), Arc::clone(&resolver));
    config.apply_to(&node);

    let others = config.others();
    let replicator = Arc::new(Replicator::new(
        runtime.clone(),
        node.clone(),
        peer.clone(),
        Arc::clone(&resolver),
        Arc::clone(&service.memory),
        files,
        config.sources,
    ));
    service.spawn_tasks(config.service, &node, &peer);
    let backups = config.backups.map(|backups| new_backups(backups, &service, &node, &peer));
    features.start(Arc::clone(&replicator), backups.clone());
    if let Some(config) = config.size {
        let applicant = Applicant {
            runtime: runtime.clone(),
            node: node.clone(),
            peer: peer.clone(),
            resolver,
            config,
            backups,
            others,
        };
        runtime.spawn("place", applicant.run());
    }

    service.start(Running { node: node.clone(), peer: peer.clone(), hook: replicator });
    Ok(Server { runtime, node, peer, service, features, user_methods })
}

/// Serves `methods` on the socket.
fn serve(
    config: &ServerConfig,
    service: &Arc<Service>,
    methods: Services,
    user_methods: UserMethods,
    socket: Box<dyn DatagramSocket>,
    faults: Option<LinkFaults>,
) -> Result<Peer, StartError> {
    let runtime = service.runtime();
    let users = Arc::clone(service);
    let security = config
        .security
        .clone()
        .labelled(MEMBER_LABEL)
        .accept_clients(move |key| users.running().is_none_or(|running| running.knows_key(key)));
    let shown_keys = Arc::clone(&service.cluster.shown_keys);
    let builder = Peer::builder(runtime.clone())
        .on_connect(move |connection| {
            shown_keys.record(connection);
            Ok(())
        })
        .services(methods)
        .security(security)
        .open_to_node_keys(move |method| user_methods.contains(method))
        .vital(method_class::is_vital)
        .config(config.transport.clone());

    let started = match faults {
        Some(faults) => {
            let socket = FaultySocket::new(socket, faults.clone(), runtime.clone());
            builder.on_return_path(move |address, other| faults.alias(address, other)).start(socket)
        }
        None => builder.start(socket),
    };
    started.map_err(|error| StartError::Config(error.to_string()))
}

fn new_backups(
    config: BackupOptions,
    service: &Service,
    node: &Node<KvMachine>,
    peer: &Peer,
) -> Arc<Backups> {
    let BackupOptions { target, keys, schedule, keep } = config;
    let runtime = service.runtime();
    let budget = Arc::clone(&service.memory);
    let limits = budget.backup_limits();
    let archive = Archive::new(runtime.clone(), target, keys)
        .reading_ahead(limits.read_ahead)
        .listing_at_most(limits.segment_count)
        .charging(move |size| Arc::new(budget.charge_backups(size)));
    Arc::new(Backups::new(runtime.clone(), node.clone(), peer.clone(), archive, schedule, keep, limits))
}
