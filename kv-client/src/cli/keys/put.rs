//! `put KEY VALUE`

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use kv_client::api::{Attach, Operation, Transaction, WriteOp};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request};
use crate::cli::io::input;
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::output::WriteObject;
use crate::cli::io::trace_id::TraceFlag;

/// Set a key
#[derive(Debug, Args)]
pub(crate) struct Put {
    /// Key, 1 to 4096 bytes
    #[arg(allow_hyphen_values = true)]
    key: OsString,
    /// Value, up to 2 MiB; `-` reads it from stdin, `@FILE` from a file, byte for byte
    #[arg(allow_hyphen_values = true)]
    value: OsString,
    #[command(flatten)]
    lease: LeaseFlags,
    #[command(flatten)]
    trace: TraceFlag,
}

/// Lease that the key belongs to from now on. Without a flag, it belongs to none.
#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
struct LeaseFlags {
    /// Remove the key after this time, as in 30s, 2h or 7d. The id of its new lease is printed; `lease
    /// renew` extends it
    #[arg(long, value_name = "TIME", value_parser = input::ttl)]
    ttl: Option<Duration>,
    /// Remove the key when this lease ends; 0 stands for no lease
    #[arg(long, value_name = "ID")]
    lease: Option<LeaseId>,
    /// Keep the lease of the key, if it has one
    #[arg(long)]
    keep_lease: bool,
}

/// JSON of a write that granted a lease.
#[derive(Debug, Serialize)]
struct LeasedObject {
    #[serde(flatten)]
    write: WriteObject,
    lease: LeaseId,
}

impl Put {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let Self { key, value, lease, trace } = self;
        let read = || {
            let (key, value) = (input::bytes(key), input::value(value)?);
            Ok(match lease.attach() {
                None => Request::Op(WriteOp::Put { key, value }),
                Some(attach) => {
                    let then = vec![Operation::put_with(key, value, attach)];
                    let grant_ms = lease.ttl.map(input::milliseconds);
                    let put = Transaction { then, grant_ms, ..Transaction::default() };
                    if grant_ms.is_some() { Request::Bound(put) } else { Request::Transaction(put) }
                }
            })
        };
        let (ended, trace) = match write::execute(read, trace, context).await {
            Ok(ended) => ended,
            Err(exit) => return exit,
        };
        let outcome = &ended.outcome;
        match ended.performed.and_then(|performed| performed.lease).map(LeaseId) {
            None => write::tell(outcome, trace, context),
            Some(lease) => {
                let write = write::object(outcome, context).traced(trace);
                let sentence = format!("{}; lease {lease}", write::sentence(outcome, context));
                write::tell_as(outcome, &LeasedObject { write, lease }, &sentence, context)
            }
        }
    }
}

impl LeaseFlags {
    fn attach(self) -> Option<Attach> {
        match self {
            Self { ttl: Some(_), .. } => Some(Attach::New),
            Self { lease: Some(lease), .. } => Some(lease.into()).filter(|attach| *attach != Attach::None),
            Self { keep_lease: true, .. } => Some(Attach::Keep),
            Self { .. } => None,
        }
    }
}
