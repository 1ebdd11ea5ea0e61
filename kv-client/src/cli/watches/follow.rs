//! Options and loop of the commands that follow changes: `watch` and `audit`.

use clap::Args;
use kv_client::Refusal;
use kv_client::api::{At, Consistency, KeyRange};
use tokio::select;

use crate::cli::common::context::Context;
use crate::cli::common::earlier::cluster_id;
use crate::cli::common::read;
use crate::cli::io::output::{Fields, note, print_while_read};
use crate::cli::io::{input, reader};
use crate::cli::keys::list::Keys;
use crate::cli::{Exit, Format};

/// Selection of changes.
#[derive(Debug, Args)]
pub(crate) struct Follow {
    #[command(flatten)]
    keys: Keys,
    /// Begin with the changes after this revision, instead of now
    #[arg(long, value_name = "REVISION", value_parser = input::number(0..=u64::MAX))]
    after: Option<u64>,
    /// Cluster of the revision, as `status` prints it. Another cluster refuses the request
    #[arg(long, value_name = "ID", requires = "after", value_parser = cluster_id)]
    cluster: Option<u128>,
    /// Stop after N changes
    #[arg(long, value_name = "N", value_parser = input::number(0..=u64::MAX))]
    limit: Option<u64>,
}

/// Source of the changes that a command prints.
pub(crate) trait Feed {
    type Change;

    /// Returns the next changes, or `None` at the end. After a refusal or a dropped call, it continues at the same
    /// place.
    async fn next(&mut self) -> Result<Option<Vec<Self::Change>>, Refusal>;

    /// Returns the lines of changes, one for each.
    fn text(&self, changes: &[Self::Change], format: Format, fields: Fields) -> Result<Vec<u8>, Exit>;

    /// Returns whether the command waits for a cluster that cannot answer now.
    fn waits(&self) -> bool {
        true
    }
}

/// Feed with the number of changes that are still wanted.
pub(crate) struct Following<F> {
    feed: F,
    left: u64,
}

impl Follow {
    /// Returns whether any argument selects keys.
    pub(crate) fn has_keys(&self) -> bool {
        self.keys.is_given()
    }

    pub(crate) fn keys(&self) -> KeyRange {
        self.keys.clone().into()
    }

    /// Returns the place that `--after` and `--cluster` name.
    pub(crate) fn after(&self) -> Option<At> {
        self.after.map(|revision| At { cluster: self.cluster, revision })
    }

    /// Returns the current revision, by a read of the watched keys.
    pub(crate) async fn now(keys: KeyRange, context: &Context) -> Result<u64, Refusal> {
        Ok(read::revision(&context.client, keys, Consistency::Linearizable).await?.revision)
    }

    /// Returns the changes of a feed up to `--limit`.
    pub(crate) fn following<F: Feed>(&self, feed: F) -> Following<F> {
        Following { feed, left: self.limit.unwrap_or(u64::MAX) }
    }

    /// Prints changes until the feed ends, `--limit` is reached, or stdout is closed.
    pub(crate) async fn print(&self, feed: impl Feed, context: &Context) -> Result<Exit, Refusal> {
        let mut following = self.following(feed);
        while let Some(changes) = following.next(context).await? {
            let text = following.feed.text(&changes, context.format, Fields::of_stdout());
            match text.and_then(|text| print_while_read(&text)) {
                Ok(true) => {}
                Ok(false) => break,
                Err(exit) => return Ok(exit),
            }
        }
        Ok(Exit::Done)
    }
}

impl<F: Feed> Following<F> {
    /// Returns the next changes, or `None` at the end. Says once that it waits for a cluster that cannot answer.
    pub(crate) async fn next(&mut self, context: &Context) -> Result<Option<Vec<F::Change>>, Refusal> {
        let mut is_told = false;
        while self.left > 0 {
            match self.feed.next().await {
                Ok(Some(mut changes)) => {
                    changes.truncate(usize::try_from(self.left).unwrap_or(usize::MAX));
                    self.left -= changes.len() as u64;
                    return Ok(Some(changes));
                }
                Ok(None) => break,
                Err(refusal) if refusal.is_final() || !self.feed.waits() => return Err(refusal),
                Err(_) if is_told => {}
                Err(refusal) => {
                    is_told = true;
                    let why = context.explain(&refusal);
                    let stop = if why.ends_with('?') { "" } else { "." };
                    note(format_args!("{why}{stop} Still trying; no change will be missed"));
                }
            }
        }
        Ok(None)
    }
}

/// Runs a command until it ends, or until the reader of stdout does.
pub(crate) async fn while_read(
    command: impl Future<Output = Result<Exit, Refusal>>,
) -> Result<Exit, Refusal> {
    select! {
        biased;
        ended = command => ended,
        () = reader::end() => Ok(Exit::Done),
    }
}
