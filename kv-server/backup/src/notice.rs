//! Notices that the nodes leave beside the pieces, for the leader and for a restore. This is a durable format.
//!
//! ```text
//! SERIES/notices/lacks-NODE-REVISION
//! SERIES/notices/damaged-PIECE
//! ```
//! The objects are empty. A false notice can cause a download or a refusal, but never a wrong state.

use std::io;

use crate::archive::Archive;
use crate::format::name::Series;

/// Finding of a node that has verified a series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Notice {
    /// The cluster had committed a revision, and this target did not get it in time.
    Lacks {
        /// Id of the node that has looked for it.
        node: u64,
        /// Revision.
        revision: u64,
    },
    /// The piece with this name could not be read.
    Damaged(String),
}

impl Notice {
    /// Stores the notice.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn post(&self, archive: &Archive, series: Series) -> io::Result<()> {
        archive.put(&self.path(series), &[]).await
    }

    /// Removes the notice.
    ///
    /// # Errors
    /// Fails if the target does.
    pub async fn withdraw(&self, archive: &Archive, series: Series) -> io::Result<()> {
        archive.delete(&self.path(series)).await
    }

    pub(crate) async fn list(archive: &Archive, series: Series) -> io::Result<Vec<Self>> {
        let listing = archive.list(&folder(series)).await?;
        let mut notices: Vec<Self> = listing.objects.iter().filter_map(|it| Self::parse(&it.name)).collect();
        notices.sort_unstable();
        Ok(notices)
    }

    fn path(&self, series: Series) -> String {
        match self {
            Self::Lacks { node, revision } => format!("{}/lacks-{node}-{revision}", folder(series)),
            Self::Damaged(artifact) => format!("{}/damaged-{artifact}", folder(series)),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        match name.split_once('-')? {
            ("lacks", rest) => {
                let (node, revision) = rest.split_once('-')?;
                Some(Self::Lacks { node: node.parse().ok()?, revision: revision.parse().ok()? })
            }
            ("damaged", artifact) => Some(Self::Damaged(artifact.to_owned())),
            _ => None,
        }
    }
}

fn folder(series: Series) -> String {
    format!("{series}/notices")
}
