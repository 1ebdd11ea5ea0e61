//! `ttl KEY`, `expire KEY TIME`, `persist KEY`

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use kv_client::{Outcome, Reason, TtlChange, TtlPlan, terminal};
use serde::Serialize;

use super::get::PairObject;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request, Writer};
use crate::cli::io::input;
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Print the seconds until a key expires
///
/// The time is rounded up. Prints `none` for a key without a time to live (TTL), and exits with 3 if the key does not exist.
/// `--output json` has milliseconds, and the id of the key's lease.
#[derive(Debug, Args)]
pub(crate) struct Ttl {
    /// Key, 1 to 4096 bytes
    key: OsString,
}

/// Give a key a new time to live (TTL), and keep its value
///
/// This reads the value and puts it again, unless another write came in between; then it starts over. So it needs the
/// right to read the key as well as to write it, and watches see a put.
///
/// The key gets a lease of its own, which ends with it. Other keys of its old lease are not affected. The key of a lock or an
/// election is refused. Exits with 3 if the key does not exist.
#[derive(Debug, Args)]
pub(crate) struct Expire {
    /// Key, 1 to 4096 bytes
    key: OsString,
    /// Time from now after which the key is removed, as in 30s, 2h or 7d; a plain number means seconds
    #[arg(value_parser = input::ttl)]
    time: Duration,
}

/// Remove the time to live (TTL) of a key, and keep its value
///
/// This reads the value and puts it again, unless another write came in between; then it starts over. So it needs the
/// right to read the key as well as to write it, and watches see a put.
///
/// Other keys of the same lease are not affected. A key without a TTL is not written, and the key of a lock or an election
/// is refused. Exits with 3 if the key does not exist.
#[derive(Debug, Args)]
pub(crate) struct Persist {
    /// Key, 1 to 4096 bytes
    key: OsString,
}

/// JSON of a key's TTL. The last three fields are null for a permanent key.
#[derive(Debug, Serialize)]
struct TtlObject<'a> {
    #[serde(flatten)]
    key: PairObject<'a>,
    lease: Option<LeaseId>,
    ttl_ms: Option<u64>,
    left_ms: Option<u64>,
}

/// JSON of a `persist` that had nothing to do.
#[derive(Debug, Serialize)]
struct UnchangedObject {
    unchanged: bool,
}

impl Ttl {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let key = input::bytes(self.key);
        let mut object =
            TtlObject { key: PairObject::new(&key, None), lease: None, ttl_ms: None, left_ms: None };
        match context.client.ttl(key.clone()).await {
            Ok(kv_client::Ttl::Missing) => return missing(&key, context),
            Ok(kv_client::Ttl::Expiring { left, ttl, lease, .. }) => {
                object.lease = Some(LeaseId(lease));
                object.ttl_ms = Some(input::milliseconds(ttl));
                object.left_ms = Some(input::milliseconds(left));
            }
            Ok(_) => {}
            Err(refusal) => return context.refused("cannot read", &refusal),
        }

        let printed = match (context.format, object.left_ms) {
            (Format::Json, _) => print_json(&object),
            (Format::Simple, Some(left_ms)) => print_line(&left_ms.div_ceil(1_000).to_string()),
            (Format::Simple, None) => print_line("none"),
        };
        printed.err().unwrap_or(Exit::Done)
    }
}

impl Expire {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        change(input::bytes(self.key), Some(self.time), context).await.unwrap_or_else(|exit| exit)
    }
}

impl Persist {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let exit = change(input::bytes(self.key), None, context).await.unwrap_or_else(|exit| exit);
        // The user has asked for it, and needs no warning.
        context.forget_overwrites();
        exit
    }
}

/// Gives a key a new TTL, or with `None` removes it.
async fn change(key: Bytes, ttl: Option<Duration>, context: &Context) -> Result<Exit, Exit> {
    let mut writer = Writer::new(context)?;
    let change = TtlChange::new(&context.client, key.clone(), ttl);
    loop {
        let transaction = match change.plan().await {
            Ok(TtlPlan::Write(transaction)) => transaction,
            Ok(TtlPlan::Missing) => return Err(missing(&key, context)),
            Ok(TtlPlan::AlreadyPermanent) => return tell_unchanged(&key, context),
            Err(refusal) => {
                return Err(write::tell(&Outcome::NotCommitted(Reason::Refused(refusal)), None, context));
            }
        };
        let ended = writer.send(Request::of_one_key(transaction)).await?;
        if !change.must_repeat(&ended.outcome) {
            return Ok(ended.without_number().tell_with_lease(None, context));
        }
    }
}

fn tell_unchanged(key: &[u8], context: &Context) -> Result<Exit, Exit> {
    match context.format {
        Format::Json => print_json(&UnchangedObject { unchanged: true })?,
        Format::Simple if context.quiet => {}
        Format::Simple => print_line(&format!("unchanged: `{}` has no TTL", terminal::field(key)))?,
    }
    Ok(Exit::Done)
}

fn missing(key: &[u8], context: &Context) -> Exit {
    context.fail(Exit::NotFound, "not_found", format!("key `{}` not found", terminal::field(key)))
}
