//! Flags `--rev` and `--cluster`, for reads of an earlier state.

use anyhow::anyhow;
use clap::Args;
use kv_client::api::At;

use crate::cli::io::{input, trace_id};

/// Revision to read, instead of the present state.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Earlier {
    /// Read the state at this revision, which is kept for a while
    #[arg(long, value_name = "REVISION", value_parser = input::number(0..=u64::MAX))]
    rev: Option<u64>,
    /// Cluster of the revision, as `status` prints it. Another cluster refuses the read
    #[arg(long, value_name = "ID", requires = "rev", value_parser = cluster_id)]
    cluster: Option<u128>,
}

impl Earlier {
    pub(crate) fn at(self) -> Option<At> {
        self.rev.map(|revision| At { cluster: self.cluster, revision })
    }
}

pub(crate) fn cluster_id(text: &str) -> anyhow::Result<u128> {
    trace_id::parse_id(text)
        .map_err(|_| anyhow!("a cluster id is 32 hexadecimal digits, as `status` prints it"))
}
