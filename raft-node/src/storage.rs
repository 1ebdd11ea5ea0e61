//! All data of one node, opened together: its identity, its log and its state.
//!
//! This module knows these parts and the conditions between them. It knows nothing of clusters, networks or
//! the lifecycle of Raft.

use std::fmt;
use std::io;
use std::sync::Arc;

use rpc_core::runtime::Runtime;

use self::identity::{Home, Identity, IdentityError, Transit};
use self::log::LogStore;
use self::log::record::{decode_meta, encode_meta};
use crate::disk::{Disk, Files};
use crate::machine::StateMachine;
use crate::mvcc::{Engine, EngineConfig, MemoryLimits};
use crate::state::any_machine::{AnyEngine, AnyMachine};

pub(crate) mod ancestry;
pub(crate) mod damage_mark;
pub(crate) mod damaged_data;
mod delete_pace;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod log;
pub(crate) mod space;
#[cfg(test)]
mod suite;
pub(crate) mod survey;

/// Identity, log and state of one node, verified against each other.
pub(crate) struct Storage {
    pub(crate) identity: Identity,
    pub(crate) log: LogStore,
    pub(crate) engine: AnyEngine,
}

impl Storage {
    /// Opens the data on `disk`. An empty disk gets a new identity for node `configured`, which is durable
    /// when this returns. It names `home` as the cluster to return to.
    ///
    /// # Errors
    /// Fails if the disk fails, contains damaged data, or belongs to another node.
    pub(crate) async fn open(
        runtime: &Runtime,
        disk: &Disk,
        machine: Arc<dyn StateMachine>,
        configured: u64,
        mut engine: EngineConfig,
        memory: MemoryLimits,
        home: Option<Home>,
    ) -> Result<Self, StartError> {
        let identity = match Self::identity(disk)? {
            Some(identity) => identity,
            None => {
                let identity =
                    Identity { transit: home.map(Transit::Rejoining), ..Identity::draw(runtime, configured) };
                identity.store(disk).await.map_err(StartError::Disk)?;
                identity
            }
        };
        if identity.configured != configured {
            return Err(StartError::Foreign { found: identity.configured, configured });
        }
        check_not_refused(disk).map_err(StartError::from_io)?;
        let was_damaged = damage_mark::is_set(&*disk.files);
        engine.verify |= was_damaged;
        let log = LogStore::open(disk.clone(), runtime).map_err(StartError::from_io)?;
        let engine =
            Engine::open_on_threads(disk.clone(), AnyMachine::new(machine), runtime.clone(), engine, memory)
                .await;
        let storage = Self::of(identity, log, engine.map_err(StartError::from_io)?)?;
        if was_damaged {
            damage_mark::clear(&*disk.files).map_err(StartError::Disk)?;
        }
        Ok(storage)
    }

    /// Opens the data on `disk`, whichever node it belongs to.
    ///
    /// # Errors
    /// Fails if the disk fails, is empty, or contains damaged data.
    pub(crate) fn open_existing(
        runtime: &Runtime,
        disk: &Disk,
        machine: Arc<dyn StateMachine>,
    ) -> Result<Self, StartError> {
        let missing = || StartError::Disk(io::Error::new(io::ErrorKind::NotFound, "there is no node's data"));
        let identity = Self::identity(disk)?.ok_or_else(missing)?;
        let log = LogStore::open(disk.clone(), runtime).map_err(StartError::from_io)?;
        let engine =
            Engine::open(disk.clone(), AnyMachine::new(machine), runtime.clone(), EngineConfig::default());
        Self::of(identity, log, engine.map_err(StartError::from_io)?)
    }

    /// Loads the identity. It is written before all other data, so a disk without it must be empty.
    fn identity(disk: &Disk) -> Result<Option<Identity>, StartError> {
        let identity = Identity::load(disk).map_err(damaged)?;
        if identity.is_none() && !disk.store.trees().map_err(StartError::from_io)?.is_empty() {
            return Err(StartError::Damaged("there is data, but no identity".to_owned()));
        }
        if identity.is_none() {
            check_not_emptied(&*disk.files)?;
        }
        Ok(identity)
    }

    fn of(identity: Identity, log: LogStore, engine: AnyEngine) -> Result<Self, StartError> {
        log.follow(engine.follow(log.committed()));
        log.report_to(Arc::clone(engine.damage()));
        engine.time_rounds(Arc::clone(log.timings()));
        if engine.cluster().is_some_and(|cluster| Some(cluster) != identity.cluster) {
            return Err(StartError::Damaged("state and identity belong to different clusters".to_owned()));
        }
        Ok(Self { identity, log, engine })
    }
}

/// Checks that a disk without an identity is new, and has not lost its files while its node ran.
pub(crate) fn check_not_emptied(files: &dyn Files) -> Result<(), StartError> {
    if damage_mark::is_set(files) {
        return Err(StartError::Damaged("its files were deleted while the node ran".to_owned()));
    }
    Ok(())
}

/// Marks the data as damaged, because a majority had a different state at entry `index`. The mark is durable,
/// and no node starts with this data.
pub(crate) async fn refuse(disk: &Disk, index: u64) -> io::Result<()> {
    encode_meta(&*disk.store, REFUSED, &index)?;
    disk.store.sync().await
}

pub(crate) fn check_not_refused(disk: &Disk) -> io::Result<()> {
    match decode_meta::<u64>(&*disk.store, REFUSED)? {
        Some(index) => Err(io::Error::new(io::ErrorKind::InvalidData, other_state(index))),
        None => Ok(()),
    }
}

/// Returns the description of such damage.
pub(crate) fn other_state(index: u64) -> String {
    format!("at entry {index} a majority of the members had another state than this node")
}

/// Record in the store that contains the mark.
const REFUSED: &str = "refused";

pub(crate) fn damaged(error: IdentityError) -> StartError {
    match error {
        IdentityError::Disk(error) => StartError::Disk(error),
        damaged => StartError::Damaged(damaged.to_string()),
    }
}

/// Error of starting a node.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is inconsistent.
    Config(String),
    /// The data belongs to another node.
    Foreign {
        /// Id with which the data was created.
        found: u64,
        /// Id in the configuration.
        configured: u64,
    },
    /// The data is damaged.
    Damaged(String),
    /// The disk failed. Intact data of a newer format gives the kind `Unsupported`.
    Disk(io::Error),
}

impl StartError {
    /// Converts an error of the disk: `InvalidData` means that the data is damaged.
    pub(crate) fn from_io(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData => Self::Damaged(error.to_string()),
            _ => Self::Disk(error),
        }
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(what) => write!(f, "configuration: {what}"),
            Self::Foreign { found, configured } => {
                write!(f, "the data directory belongs to node {found}, not to node {configured}")
            }
            Self::Damaged(what) => write!(f, "the data folder is damaged: {what}"),
            Self::Disk(error) if error.kind() == io::ErrorKind::Unsupported => write!(f, "{error}"),
            Self::Disk(error) => write!(f, "disk: {error}"),
        }
    }
}
