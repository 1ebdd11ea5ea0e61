//! Steps of a node when it first serves.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use kv_server::life::Life;
use kv_server::server::Server;
use raft_node::outcome::Consistency;
use raft_node::status::{Phase, Status};

use crate::{data_folder, force, notify};

/// Time limit of one attempt to find the node ready.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(2);
/// Pause after an attempt that has failed.
const PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Serving {
    pub(crate) life: Life,
    pub(crate) data: PathBuf,
    /// The node runs as `etcd`, whose scripts and units wait for that moment.
    pub(crate) is_etcd: bool,
}

impl Serving {
    /// Takes the steps in the background, if there are any.
    pub(crate) fn attend(self, server: &Server) {
        if !(self.is_etcd || self.life.settings.is_forced || self.life.is_cleared) {
            return;
        }
        let server = server.clone();
        self.life.runtime.clone().spawn("ready", async move {
            while !self.serves(&server).await {
                self.life.runtime.sleep(PAUSE).await;
            }
            if let Err(error) = self.update_folder(&server) {
                tracing::warn!(%error, "the data folder does not record that this node has served");
            }
            if self.is_etcd {
                tracing::info!("ready to serve client requests");
                notify::ready();
            }
        });
    }

    /// Returns whether the node is a member, and a quorum confirms a read.
    async fn serves(&self, server: &Server) -> bool {
        let node = server.node();
        let deadline = self.life.runtime.now() + ATTEMPT_TIME_MAX;
        let is_led = |status: &Status| status.phase == Phase::Running && status.leader.is_some();
        node.wait_for(is_led, deadline).await.is_ok()
            && !node.lacks_majority()
            && node.read(Consistency::Linearizable, deadline, |_| Ok(())).await.is_ok()
    }

    fn update_folder(&self, server: &Server) -> io::Result<()> {
        if self.life.settings.is_forced {
            if server.node().status().members.len() > 1 {
                tracing::warn!("--force-new-cluster has removed no member, because the cluster has a quorum");
            }
            force::finish(&self.data)?;
        }
        if self.life.is_cleared {
            tracing::warn!(
                "the files of etcd in member/ are gone, and this node keeps its data, which is beside them"
            );
            data_folder::end_takeover(&self.data)?;
            if self.is_etcd {
                data_folder::mark(&self.life.runtime, &self.data);
            }
        }
        Ok(())
    }
}
