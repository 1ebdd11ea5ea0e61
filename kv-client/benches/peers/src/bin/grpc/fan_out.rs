//! One key with many watchers.

use anyhow::{Context, Result, ensure};
use kv_bench::connection::Members;
use kv_bench::message::{Done, PutRequest, WatchCreate, WatchResponse};

use crate::cluster::Cluster;
use crate::keys::value;
use crate::load::Client;
use crate::requests::OBJECT_SIZE;
use crate::watches::Watches;

/// Client that puts the key, and waits until every watcher has received the event.
pub struct FanOut {
    members: Members,
    watches: Watches,
    /// Number of watches in each stream.
    each: u64,
    puts: u64,
}

impl FanOut {
    /// Opens `each` watches of the key on each of some streams.
    pub async fn open(cluster: &Cluster, streams: usize, each: u64) -> Result<Self> {
        let the_key = |_| WatchCreate { key: KEY.into(), ..WatchCreate::default() };
        let watches = Watches::open(cluster, streams, each, the_key).await?;
        Ok(Self { members: cluster.members().await?, watches, each, puts: 0 })
    }
}

impl Client for FanOut {
    async fn ask(&mut self) -> Result<()> {
        self.puts += 1;
        let put = PutRequest { key: KEY.into(), value: value(self.puts, OBJECT_SIZE), prev_kv: false };
        let _: Done = self.members.ask("/etcdserverpb.KV/Put", &put).await?;
        // The streams that are not being read receive meanwhile: their windows hold all events of a put.
        for (_, answers) in &mut self.watches.streams {
            let mut received = 0;
            while received < self.each {
                let answer: WatchResponse = answers.next().await?.context("a stream of watches ended")?;
                ensure!(!answer.canceled, "a watch was canceled");
                for event in answer.events {
                    ensure!(event.kv.is_some_and(|kv| kv.value == put.value), "an event has another value");
                    received += 1;
                }
            }
        }
        Ok(())
    }
}

const KEY: &str = "/watched";
