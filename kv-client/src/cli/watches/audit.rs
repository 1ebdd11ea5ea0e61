//! `audit [PREFIX]`

use clap::Args;
use kv_client::api::{At, AuditedChange, KeyRange, KvError};
use kv_client::calendar::rfc3339;
use kv_client::{Client, Refusal};
use serde::Serialize;

use super::follow::{self, Feed, Follow};
use crate::cli::common::context::Context;
use crate::cli::io::output::{Fields, json};
use crate::cli::keys::get::PairObject;
use crate::cli::{Exit, Format};

const AFTER_HELP: &str =
    "Begin with the changes after this revision, instead of the oldest ones that are kept";

/// Print who changed which key, as far back as the store knows, and then each new change
///
/// Each line has the revision, the time of the write by the clock of the leader, the user, `put` or `delete`, and
/// the key. The user is `-` if none made the change, as at the end of a lease, or if it is not known.
#[derive(Debug, Args)]
#[command(mut_arg("after", |after| after.help(AFTER_HELP)))]
pub(crate) struct Audit {
    #[command(flatten)]
    follow: Follow,
    /// Stop after the last change that there is now
    #[arg(long)]
    no_wait: bool,
}

/// JSON of a change.
#[derive(Serialize)]
struct ChangeObject<'a> {
    event: &'static str,
    #[serde(flatten)]
    pair: PairObject<'a>,
    rev: u64,
    /// Null for a write from before the cluster had a clock.
    time: Option<String>,
    /// Null if no user made the change, or if it is not known.
    by: Option<&'a str>,
}

/// Changes with their writers.
struct AuditFeed<'a> {
    client: &'a Client,
    keys: KeyRange,
    audit: kv_client::Audit,
    /// Without `--after`: the first place that is asked for. If it is compacted, the oldest one follows.
    origin: Option<At>,
    /// With `--no-wait`: the last revision to print.
    last: Option<u64>,
}

impl Audit {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let printed = follow::while_read(self.print(context)).await;
        printed.unwrap_or_else(|refusal| context.refused("cannot read the changes", &refusal))
    }

    async fn print(&self, context: &Context) -> Result<Exit, Refusal> {
        let (client, keys, after) = (&context.client, self.follow.keys(), self.follow.after());
        let last = if self.no_wait { Some(Follow::now(keys.clone(), context).await?) } else { None };
        let at = after.unwrap_or(At { cluster: None, revision: 0 });
        let (audit, origin) =
            (client.audit(keys.clone(), at).outage_timeout(client.timeout()), after.is_none().then_some(at));
        self.follow.print(AuditFeed { client, keys, audit, origin, last }, context).await
    }
}

impl Feed for AuditFeed<'_> {
    type Change = AuditedChange;

    async fn next(&mut self) -> Result<Option<Vec<AuditedChange>>, Refusal> {
        let last = self.last.unwrap_or(u64::MAX);
        while self.audit.at().revision < last {
            let next = if self.waits() { self.audit.next().await } else { self.audit.poll().await };
            match next {
                Ok(mut changes) => {
                    changes.retain(|change| change.revision <= last);
                    return Ok(Some(changes));
                }
                Err(Refusal::Node(KvError::Compacted { after })) if self.origin == Some(self.audit.at()) => {
                    let audit = self.client.audit(self.keys.clone(), At { cluster: None, revision: after });
                    self.audit = audit.outage_timeout(self.client.timeout());
                }
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(None)
    }

    fn text(&self, changes: &[AuditedChange], format: Format, fields: Fields) -> Result<Vec<u8>, Exit> {
        text(changes, format, fields)
    }

    fn waits(&self) -> bool {
        self.last.is_none()
    }
}

/// Returns the lines of changes, one for each.
fn text(changes: &[AuditedChange], format: Format, fields: Fields) -> Result<Vec<u8>, Exit> {
    let mut text = Vec::new();
    for AuditedChange { key, revision, version, time_ms, writer } in changes {
        let event = if *version > 0 { "put" } else { "delete" };
        let time = (*time_ms > 0).then(|| rfc3339(*time_ms));
        match format {
            Format::Json => {
                let (pair, by) = (PairObject::new(key, None), writer.as_deref());
                let object = ChangeObject { event, pair, rev: *revision, time, by };
                text.extend_from_slice(json(&object)?.as_bytes());
            }
            Format::Simple => {
                text.extend_from_slice(
                    format!("{revision}\t{}\t", time.as_deref().unwrap_or("-")).as_bytes(),
                );
                fields.push(&mut text, writer.as_deref().unwrap_or("-").as_bytes());
                text.extend_from_slice(format!("\t{event}\t").as_bytes());
                fields.push(&mut text, key);
            }
        }
        text.push(b'\n');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_changes_are_fixed() {
        let change = |key: &'static [u8], revision, version, time_ms, writer: Option<&str>| AuditedChange {
            key: key.into(),
            revision,
            version,
            time_ms,
            writer: writer.map(str::to_owned),
        };
        let changes = [change(b"a", 7, 1, 1_767_225_600_000, Some("alice")), change(b"\xff", 8, 0, 0, None)];
        let lines = |format| text(&changes, format, Fields::Exact).unwrap();
        assert_eq!(
            lines(Format::Simple),
            b"7\t2026-01-01T00:00:00.000Z\talice\tput\ta\n8\t-\t-\tdelete\t\xff\n"
        );
        assert_eq!(
            String::from_utf8(lines(Format::Json)).unwrap(),
            concat!(
                r#"{"event":"put","key":"a","rev":7,"time":"2026-01-01T00:00:00.000Z","by":"alice"}"#,
                "\n",
                r#"{"event":"delete","key_b64":"/w==","rev":8,"time":null,"by":null}"#,
                "\n"
            )
        );
    }
}
