//! `lease grant|renew|revoke|show|list`

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::{HumanCount, HumanDuration};
use kv_client::api::{
    Consistency, Lease as Granted, LeaseKeysRequest, LeasesRequest, Operation, OperationResult,
    PAGE_KEYS_MAX, Transaction,
};
use kv_client::json::WriteObject;
use kv_client::{Client, Outcome, Refusal};
use serde::Serialize;
use tokio::select;

use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::output::{Fields, json, print_json, print_line, print_while_read};
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::io::{input, reader};
use crate::cli::keys::get::PairObject;
use crate::cli::{Exit, Format};

/// Manage leases: keys that belong to a lease are removed when it ends
///
/// The id of a lease is hexadecimal, also in JSON.
#[derive(Debug, Args)]
pub(crate) struct Lease {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Grant(Grant),
    Renew(Renew),
    Revoke(Revoke),
    Show(Show),
    List(List),
}

/// Grant a lease and print its id
#[derive(Debug, Args)]
struct Grant {
    /// Time to live without a renewal, as in 30s, 5m, 2h or 7d
    #[arg(value_parser = input::ttl)]
    ttl: Duration,
}

/// Extend a lease to its full time to live
#[derive(Debug, Args)]
struct Renew {
    /// Id of the lease
    id: LeaseId,
    /// Continue until interrupted
    #[arg(long)]
    keep: bool,
}

/// End a lease and remove its keys
#[derive(Debug, Args)]
struct Revoke {
    /// Id of the lease
    id: LeaseId,
}

/// Print the time and the keys of a lease
#[derive(Debug, Args)]
struct Show {
    /// Id of the lease
    id: LeaseId,
}

/// Print all leases: id, time to live, time left, number of keys
#[derive(Debug, Args)]
struct List;

#[derive(Debug, Serialize)]
struct GrantedObject {
    #[serde(flatten)]
    write: WriteObject,
    lease: LeaseId,
    ttl_ms: u64,
}

#[derive(Debug, Serialize)]
struct RenewedObject {
    lease: LeaseId,
    ttl_ms: u64,
}

#[derive(Debug, Serialize)]
struct RevokedObject {
    #[serde(flatten)]
    write: WriteObject,
    deleted: u64,
}

#[derive(Debug, Serialize)]
struct LeaseObject<'a> {
    lease: LeaseId,
    ttl_ms: u64,
    left_ms: u64,
    count: u64,
    /// Only for one lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<Vec<PairObject<'a>>>,
}

impl Lease {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let done = match self.verb {
            Verb::Grant(Grant { ttl }) => grant(ttl, context).await,
            Verb::Renew(Renew { id, keep }) => renew(id, keep, context).await,
            Verb::Revoke(Revoke { id }) => revoke(id, context).await,
            Verb::Show(Show { id }) => show(id, context).await,
            Verb::List(List) => list(context).await,
        };
        done.unwrap_or_else(|exit| exit)
    }
}

async fn grant(ttl: Duration, context: &Context) -> Result<Exit, Exit> {
    let ttl_ms = input::milliseconds(ttl);
    let transaction = Transaction { grant_ms: Some(ttl_ms), ..Transaction::default() };
    let (ended, _) = write::execute(|| Ok(transaction), TraceFlag::default(), context).await?;
    let Some(lease) = ended.performed.and_then(|performed| performed.lease).map(LeaseId) else {
        return Ok(write::tell(&ended.outcome, None, context));
    };
    let write = write::object(&ended.outcome, context);
    match context.format {
        Format::Json => print_json(&GrantedObject { write, lease, ttl_ms }),
        Format::Simple => print_line(&lease.to_string()),
    }?;
    Ok(Exit::Done)
}

async fn renew(id: LeaseId, keep: bool, context: &Context) -> Result<Exit, Exit> {
    let kept = context.client.keep(id.0).await;
    let kept = kept.map_err(|refusal| context.refused("cannot renew the lease", &refusal))?;
    let kept = kept.ok_or_else(|| missing(id, context))?;
    match context.format {
        Format::Json => print_json(&RenewedObject { lease: id, ttl_ms: input::milliseconds(kept.ttl()) })?,
        Format::Simple if context.quiet => {}
        Format::Simple => {
            print_line(&format!("lease {id} lives for {}", ttl_text(input::milliseconds(kept.ttl()))))?
        }
    }
    if keep {
        select! {
            biased;
            () = kept.lost() => {}
            () = reader::end() => return Ok(Exit::Done),
        }
        let message = format!("lease {id} is lost: it has ended, or could not be renewed in time");
        return Err(context.fail(Exit::Lost, "lost", message));
    }
    Ok(Exit::Done)
}

async fn revoke(id: LeaseId, context: &Context) -> Result<Exit, Exit> {
    let transaction = Transaction::default().then(Operation::Revoke { lease: id.0 });
    let (ended, _) = write::execute(|| Ok(transaction), TraceFlag::default(), context).await?;
    let result = ended.performed.as_ref().and_then(|performed| performed.branch.results.first());
    let deleted = match (result, &ended.outcome) {
        (Some(OperationResult::Revoked { count: Some(count) }), _) => *count,
        (_, Outcome::Committed { .. }) => return Err(missing(id, context)),
        _ => return Ok(write::tell(&ended.outcome, None, context)),
    };
    let object = RevokedObject { write: write::object(&ended.outcome, context), deleted };
    let sentence = format!("lease {id} has ended, {} deleted", keys(deleted));
    Ok(write::tell_as(&ended.outcome, &object, &sentence, context))
}

async fn show(id: LeaseId, context: &Context) -> Result<Exit, Exit> {
    let lease = with_all_keys(&context.client, id.0).await;
    let lease = lease.map_err(|refusal| context.refused("cannot read the lease", &refusal))?;
    let lease = &lease.ok_or_else(|| missing(id, context))?;
    match context.format {
        Format::Json => {
            let keys = lease.keys.iter().map(|key| PairObject::new(key, None)).collect();
            print_json(&LeaseObject { keys: Some(keys), ..object(lease) })?;
        }
        Format::Simple => {
            let Granted { ttl_ms, left_ms, count, .. } = lease;
            let (ttl, left) = (ttl_text(*ttl_ms), left_text(*left_ms));
            let mut text =
                format!("lease {id} lives for {ttl}, {left} left, {}\n", keys(*count)).into_bytes();
            let fields = Fields::of_stdout();
            for key in &lease.keys {
                fields.push(&mut text, key);
                text.push(b'\n');
            }
            print_while_read(&text)?;
        }
    }
    Ok(Exit::Done)
}

/// Returns a lease with all its keys, or `None` if it has ended.
async fn with_all_keys(client: &Client, id: u64) -> Result<Option<Granted>, Refusal> {
    let request = LeasesRequest { from: id, limit: 1, keys: true, consistency: Consistency::Linearizable };
    let page = client.leases(request).await?;
    let Some(mut lease) = page.leases.into_iter().find(|lease| lease.lease == id) else { return Ok(None) };
    let mut has_more = (lease.keys.len() as u64) < lease.count;
    while has_more {
        let after = lease.keys.last().cloned().unwrap_or_default();
        let page = client.lease_keys(LeaseKeysRequest::new(id, after)).await?;
        if !page.exists {
            return Ok(None);
        }
        lease.keys.extend(page.keys);
        has_more = page.more;
    }
    lease.count = lease.keys.len() as u64;
    Ok(Some(lease))
}

async fn list(context: &Context) -> Result<Exit, Exit> {
    let mut from = Some(0);
    while let Some(first) = from {
        let (limit, consistency) = (PAGE_KEYS_MAX, Consistency::Linearizable);
        let page =
            context.client.leases(LeasesRequest { from: first, limit, keys: false, consistency }).await;
        let page = page.map_err(|refusal| context.refused("cannot read the leases", &refusal))?;
        let mut text = String::new();
        for lease in &page.leases {
            let Granted { lease: id, ttl_ms, left_ms, count, .. } = lease;
            text += &match context.format {
                Format::Json => json(&object(lease))?,
                Format::Simple => {
                    format!("{}\t{}\t{}\t{count}", LeaseId(*id), ttl_text(*ttl_ms), left_text(*left_ms))
                }
            };
            text.push('\n');
        }
        if !print_while_read(text.as_bytes())? {
            break;
        }
        from = page.next;
    }
    Ok(Exit::Done)
}

fn object(lease: &Granted) -> LeaseObject<'_> {
    let Granted { lease, ttl_ms, left_ms, count, .. } = *lease;
    LeaseObject { lease: LeaseId(lease), ttl_ms, left_ms, count, keys: None }
}

fn missing(id: LeaseId, context: &Context) -> Exit {
    context.fail(Exit::NotFound, "not_found", format!("there is no lease {id}"))
}

/// Returns a time to live as the command line takes it.
fn ttl_text(ttl_ms: u64) -> String {
    let units = [(24 * 3_600_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let unit = units.into_iter().find(|(size, _)| ttl_ms.is_multiple_of(*size));
    unit.map_or_else(|| format!("{ttl_ms}ms"), |(size, unit)| format!("{}{unit}", ttl_ms / size))
}

/// Returns a rounded time.
fn left_text(left_ms: u64) -> String {
    format!("{:#}", HumanDuration(Duration::from_millis(left_ms)))
}

fn keys(count: u64) -> String {
    format!("{} {}", HumanCount(count), if count == 1 { "key" } else { "keys" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_to_live_is_printed_as_it_is_typed() {
        for text in ["1s", "90s", "2m", "61m", "1h", "7d", "400d"] {
            let ttl = input::ttl(text).map(input::milliseconds);
            assert_eq!(ttl_text(ttl.unwrap()), text);
        }
        assert_eq!(ttl_text(1_500), "1500ms", "another client may use parts of a second");
    }
}
