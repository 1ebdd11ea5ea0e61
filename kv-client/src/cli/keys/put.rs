//! `put KEY VALUE`

use std::ffi::OsString;

use clap::Args;
use kv_client::Expiry;
use kv_client::api::WriteOp;

use super::lease_flags::LeaseFlags;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request};
use crate::cli::io::input;
use crate::cli::io::trace_id::TraceFlag;

/// Set a key
///
/// To set it only if it does not exist, use `cas KEY --absent VALUE`. With a TTL or a lease, the key and the value together
/// may have 2 MiB.
#[derive(Debug, Args)]
pub(crate) struct Put {
    /// Key, 1 to 4096 bytes
    key: OsString,
    /// Value, up to 2 MiB; `-` reads it from stdin, `@FILE` from a file, byte for byte. Empty input is refused; pass "" for an empty value
    value: OsString,
    #[command(flatten)]
    lease: LeaseFlags,
    /// Keep the TTL or lease of the key, if it has one. Without one of these three options, the key becomes permanent
    #[arg(long, conflicts_with_all = ["ttl", "lease"])]
    keep_lease: bool,
    #[command(flatten)]
    trace: TraceFlag,
}

impl Put {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let Self { key, value, lease, keep_lease, trace } = self;
        let expiry = if keep_lease { Expiry::Keep } else { lease.expiry().unwrap_or(Expiry::Never) };
        let read = || {
            let key = input::bytes(key);
            let value = input::value(value)?;
            Ok(match expiry {
                Expiry::Never => Request::Op(WriteOp::Put { key, value }),
                expiry => Request::of_one_key(expiry.put(key, None, value)),
            })
        };
        match write::execute(read, trace, context).await {
            Ok((ended, trace)) => ended.tell_with_lease(trace, context),
            Err(exit) => exit,
        }
    }
}
