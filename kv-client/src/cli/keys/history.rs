//! `history KEY`

use std::ffi::OsString;
use std::iter;

use bytes::Bytes;
use clap::Args;
use kv_client::api::{At, HistoryReply, KeyVersion, PAGE_KEYS_MAX, VersionsRequest};
use kv_client::calendar::rfc3339;
use kv_client::terminal;
use serde::Serialize;

use super::get::PairObject;
use crate::cli::common::context::Context;
use crate::cli::common::read::Metadata;
use crate::cli::io::input;
use crate::cli::io::output::{Fields, json, note, print_while_read};
use crate::cli::{Exit, Format};

/// Print the versions of a key that are kept, newest first
///
/// Each line has the revision, the time of the write by the clock of the leader, `put` or `delete`, and the
/// value. If the store knows the user who made the change, `by` and the name follow.
#[derive(Debug, Args)]
pub(crate) struct History {
    /// Key, 1 to 4096 bytes
    key: OsString,
    /// Stop after N versions
    #[arg(long, value_name = "N", value_parser = input::number(0..=u64::MAX))]
    limit: Option<u64>,
}

/// JSON of a version.
#[derive(Debug, Serialize)]
struct VersionObject<'a> {
    event: &'static str,
    #[serde(flatten)]
    pair: PairObject<'a>,
    rev: u64,
    /// Null for a write from before the cluster had a clock.
    time: Option<String>,
    /// Missing if the store does not know the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<&'a str>,
    #[serde(flatten)]
    metadata: Option<Metadata>,
}

impl History {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let (key, limit) = (input::bytes(self.key), self.limit.unwrap_or(u64::MAX));
        print(&key, limit, context).await.err().unwrap_or(Exit::Done)
    }
}

async fn print(key: &Bytes, limit: u64, context: &Context) -> Result<(), Exit> {
    let (mut left, mut before, mut is_whole) = (limit, None, true);
    while left > 0 {
        let limit = u32::try_from(left).unwrap_or(u32::MAX).min(PAGE_KEYS_MAX);
        let request = VersionsRequest { key: key.clone(), before, limit };
        let page = context.client.history(request).await;
        let page = page.map_err(|refusal| context.refused("cannot read the history", &refusal))?;
        let HistoryReply { versions: page, writers } = page;
        let Some(last) = page.versions.last() else { break };
        before = Some(At { cluster: Some(page.cluster), revision: last.revision });
        is_whole = last.item.as_ref().is_some_and(|item| item.version == 1);
        left -= page.versions.len() as u64;
        if !print_while_read(&text(key, &page.versions, &writers, context.format, Fields::of_stdout())?)? {
            return Ok(());
        }
        if !page.more {
            break;
        }
    }
    if before.is_none() && limit > 0 {
        let message = format!("no version of the key `{}` is kept", terminal::field(key));
        return Err(context.fail(Exit::NotFound, "not_found", message));
    }
    if left > 0 && !is_whole && !context.quiet {
        note("older versions are no longer kept");
    }
    Ok(())
}

/// Returns the lines of versions, one for each. `writers` has the user of each version, if it is known.
fn text(
    key: &Bytes,
    versions: &[KeyVersion],
    writers: &[Option<String>],
    format: Format,
    fields: Fields,
) -> Result<Vec<u8>, Exit> {
    let mut text = Vec::new();
    let writers = writers.iter().map(Option::as_deref).chain(iter::repeat(None));
    for (KeyVersion { item, revision, time_ms }, by) in versions.iter().zip(writers) {
        let value = item.as_ref().and_then(|item| item.value.as_ref());
        let event = if item.is_some() { "put" } else { "delete" };
        let time = (*time_ms > 0).then(|| rfc3339(*time_ms));
        match format {
            Format::Json => {
                let metadata = item.as_ref().map(|item| Metadata::new(Some(item)));
                let pair = PairObject::new(key, value);
                let object = VersionObject { event, pair, rev: *revision, time, by, metadata };
                text.extend_from_slice(json(&object)?.as_bytes());
            }
            Format::Simple => {
                let time = time.as_deref().unwrap_or("-");
                text.extend_from_slice(format!("{revision}\t{time}\t{event}").as_bytes());
                if let Some(value) = value {
                    text.push(b'\t');
                    fields.push(&mut text, value);
                }
                if let Some(by) = by {
                    text.extend_from_slice(b"\tby ");
                    fields.push(&mut text, by.as_bytes());
                }
            }
        }
        text.push(b'\n');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use kv_client::api::Item;

    use super::*;

    #[test]
    fn the_lines_of_versions_are_fixed() {
        let key = Bytes::from("k");
        let value = Some("v".into());
        let item = Item { key: key.clone(), value, created: 3, modified: 5, version: 2, lease: None };
        let versions = [
            KeyVersion { item: None, revision: 7, time_ms: 1_767_225_600_500 },
            KeyVersion { item: Some(item), revision: 5, time_ms: 1_767_225_600_000 },
            KeyVersion { item: None, revision: 2, time_ms: 0 },
        ];
        let lines = |writers: &[_], format| {
            String::from_utf8(text(&key, &versions, writers, format, Fields::Exact).unwrap()).unwrap()
        };
        let writers = [Some("alice".to_owned()), Some("bob".to_owned()), None];
        assert_eq!(
            lines(&writers, Format::Simple),
            "7\t2026-01-01T00:00:00.500Z\tdelete\tby alice\n5\t2026-01-01T00:00:00.000Z\tput\tv\tby bob\n2\t-\tdelete\n"
        );
        assert!(lines(&writers, Format::Json).starts_with(
            r#"{"event":"delete","key":"k","rev":7,"time":"2026-01-01T00:00:00.500Z","by":"alice"}"#
        ));
        let text = |format| lines(&[], format);
        assert_eq!(
            text(Format::Simple),
            "7\t2026-01-01T00:00:00.500Z\tdelete\n5\t2026-01-01T00:00:00.000Z\tput\tv\n2\t-\tdelete\n"
        );
        assert_eq!(
            text(Format::Json),
            concat!(
                r#"{"event":"delete","key":"k","rev":7,"time":"2026-01-01T00:00:00.500Z"}"#,
                "\n",
                r#"{"event":"put","key":"k","value":"v","rev":5,"time":"2026-01-01T00:00:00.000Z","#,
                r#""create_rev":3,"version":2,"lease":null}"#,
                "\n",
                r#"{"event":"delete","key":"k","rev":2,"time":null}"#,
                "\n"
            )
        );
    }
}
