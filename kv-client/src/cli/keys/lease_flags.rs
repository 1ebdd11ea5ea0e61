//! Flags `--ttl`, `--lease` and `--keep-lease` of `put` and `cas`.

use std::time::Duration;

use clap::Args;
use kv_client::Expiry;

use crate::cli::io::input;
use crate::cli::io::lease_id::LeaseId;

/// Lease that the key belongs to from now on. Without a flag, it belongs to none.
#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
pub(super) struct LeaseFlags {
    /// Remove the key after this time, as in 30s, 2h or 7d. The id of its new lease is printed; `lease
    /// renew` extends it
    #[arg(long, value_name = "TIME", value_parser = input::ttl)]
    ttl: Option<Duration>,
    /// Remove the key when this lease ends; 0 stands for no lease
    #[arg(long, value_name = "ID")]
    lease: Option<LeaseId>,
    /// Keep the TTL or lease of the key, if it has one. Without one of these three options, the key becomes permanent
    #[arg(long)]
    keep_lease: bool,
}

impl LeaseFlags {
    pub(super) fn expiry(self) -> Expiry {
        match self {
            Self { ttl: Some(ttl), .. } => Expiry::After(ttl),
            Self { lease: Some(LeaseId(lease @ 1..)), .. } => Expiry::Lease(lease),
            Self { keep_lease: true, .. } => Expiry::Keep,
            Self { .. } => Expiry::Never,
        }
    }
}
