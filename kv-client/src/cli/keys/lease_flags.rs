//! Flags `--ttl` and `--lease` of `put` and `cas`.

use std::time::Duration;

use clap::Args;
use kv_client::Expiry;

use crate::cli::io::input;
use crate::cli::io::lease_id::LeaseId;

/// Lease that the key belongs to from now on.
#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
pub(super) struct LeaseFlags {
    /// Remove the key after this time, as in 30s, 2h or 7d. The id of its new lease is printed; `lease
    /// renew` extends it
    #[arg(long, value_name = "TIME", value_parser = input::ttl)]
    ttl: Option<Duration>,
    /// Remove the key when this lease ends; 0 makes the key permanent
    #[arg(long, value_name = "ID")]
    lease: Option<LeaseId>,
}

impl LeaseFlags {
    /// Returns `None` without a flag.
    pub(super) fn expiry(self) -> Option<Expiry> {
        match self {
            Self { ttl: Some(ttl), .. } => Some(Expiry::After(ttl)),
            Self { lease: Some(LeaseId(0)), .. } => Some(Expiry::Never),
            Self { lease, .. } => lease.map(|LeaseId(lease)| Expiry::Lease(lease)),
        }
    }
}
