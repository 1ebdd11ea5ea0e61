//! `watch [PREFIX] [-- COMMAND ARGS..]`

mod burst;
mod event;
mod hook;

use std::ffi::OsString;
use std::mem;
use std::time::Duration;

use clap::Args;
use kv_client::api::{At, Change, Consistency, Item, KeyRange, KvError, PAGE_KEYS_MAX, ReadRequest, Wanted};
use kv_client::{Changes, Client, Refusal, terminal};
use serde::Serialize;

use self::event::Event;
use self::hook::Hook;
use super::follow::{self, Feed, Follow};
use crate::cli::common::context::Context;
use crate::cli::common::read::Metadata;
use crate::cli::io::input;
use crate::cli::io::job::CommandLine;
use crate::cli::io::output::{Fields, json, note};
use crate::cli::keys::get::{PairObject, ValueObject};
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// Print the changes of keys as they happen, or run a command for each change
///
/// The command runs once for each change, in order, and without a shell. It gets the new value on stdin, and finds
/// KV_WATCH_EVENT (put or delete), KV_WATCH_KEY, KV_WATCH_VALUE and KV_WATCH_REV in its environment. If it fails, the
/// watch says so and continues.
///
/// A key that expires is a `delete` too. A terminal shows `(expired)` after it, JSON has "expired":true, and the command
/// gets KV_WATCH_EXPIRED=true.
///
///   kv-client watch config/ --wait --debounce 1s -- systemctl reload app
#[derive(Debug, Args)]
pub(crate) struct Watch {
    #[command(flatten)]
    follow: Follow,
    /// Only this key, and not the others that begin with it
    #[arg(long, conflicts_with_all = ["prefix", "prefix_option", "from", "to"])]
    key: Option<OsString>,
    /// Begin with a `put` for each key that exists, so that nothing is missed between a read and the watch
    #[arg(long, conflicts_with = "after")]
    initial: bool,
    /// Keep trying if the cluster does not answer at the start, instead of exiting with 5. A watch always outlasts later
    /// outages
    #[arg(long)]
    wait: bool,
    /// Print the value before each change too, in JSON with its metadata. A command gets it in KV_WATCH_PREVIOUS
    #[arg(long)]
    previous: bool,
    /// Run the command once for a burst, with its last change: when nothing has changed for TIME, as in 500ms, but
    /// at most four times TIME after the first change. Changes during a run lead to another run
    #[arg(long, value_name = "TIME", requires = "command", value_parser = input::duration)]
    debounce: Option<Duration>,
    /// Command to run for each change, after `--`. To run a single word for all keys, give "" as PREFIX
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// JSON of a change.
#[derive(Serialize)]
struct ChangeObject<'a> {
    event: &'static str,
    #[serde(flatten)]
    pair: PairObject<'a>,
    rev: u64,
    /// Only for a removal whose cause is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    expired: Option<bool>,
    /// `None` if the key was removed.
    #[serde(flatten)]
    metadata: Option<Metadata>,
    /// With `--previous`: the state before the change; null if the key did not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    prev: Option<Option<PreviousObject<'a>>>,
}

/// JSON of the state before a change.
#[derive(Serialize)]
struct PreviousObject<'a> {
    #[serde(flatten)]
    value: ValueObject<'a>,
    mod_rev: u64,
    #[serde(flatten)]
    metadata: Metadata,
}

/// Source of the events of a watch.
struct WatchFeed<'a> {
    client: &'a Client,
    previous: bool,
    changes: Changes,
    /// Read of the next keys that existed at the beginning, while there are any to report.
    initial: Option<ReadRequest>,
    /// True if the output tells an expiry from a delete, which takes another request.
    shows_expiries: bool,
    /// Changes that wait for that request. They outlast a call that fails or is dropped.
    received: Vec<Event>,
}

impl Watch {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let ended = match self.command() {
            Some(command) => self.run_for_each(command, context).await,
            None => follow::while_read(self.print(context)).await,
        };
        ended.unwrap_or_else(|refusal| match &refusal {
            Refusal::Node(KvError::ForeignCluster { .. }) => {
                let why = context.explain(&refusal);
                let message = format!("cannot watch: {why}, not to that of the watch; read the keys again");
                context.fail(Exit::of_refusal(&refusal), refusal.code(), message)
            }
            _ => context.refused("cannot watch", &refusal),
        })
    }

    /// Returns whether a command runs for each change.
    pub(crate) fn runs_command(&self) -> bool {
        self.command().is_some()
    }

    fn command(&self) -> Option<CommandLine<'_>> {
        CommandLine::new(&self.command).filter(|_| self.escaped_prefix().is_none())
    }

    /// Returns the prefix in `watch -- PREFIX`, which is how all commands take a key that looks like an option.
    fn escaped_prefix(&self) -> Option<&OsString> {
        match &self.command[..] {
            [prefix] if !self.follow.has_keys() && self.key.is_none() && self.debounce.is_none() => {
                Some(prefix)
            }
            _ => None,
        }
    }

    async fn print(&self, context: &Context) -> Result<Exit, Refusal> {
        if let Some(prefix) = self.escaped_prefix().map(|prefix| prefix.as_encoded_bytes())
            && !prefix.starts_with(b"-")
            && !context.quiet
        {
            let prefix = terminal::field(prefix);
            note(format_args!(
                "`{prefix}` is read as the prefix; to run it for all keys, write \"\" before `--`"
            ));
        }
        self.follow.print(self.begin(context).await?, context).await
    }

    async fn run_for_each(&self, command: CommandLine<'_>, context: &Context) -> Result<Exit, Refusal> {
        let mut hook = match Hook::new(command, self.debounce, context) {
            Ok(hook) => hook,
            Err(exit) => return Ok(exit),
        };
        let feed = match hook.until_signal(self.begin(context)).await {
            Ok(feed) => feed?,
            Err(exit) => return Ok(exit),
        };
        let begin = feed.changes.at().revision;
        hook.run(self.follow.following(feed), begin, self.initial, context).await
    }

    /// Returns the changes after `--after`, or else from now on.
    async fn begin<'a>(&self, context: &'a Context) -> Result<WatchFeed<'a>, Refusal> {
        let keys = match (&self.key, self.escaped_prefix()) {
            (Some(key), _) => KeyRange::of_key(input::bytes(key.clone())),
            (None, Some(prefix)) => KeyRange::of_prefix(input::bytes(prefix.clone())),
            (None, None) => self.follow.keys(),
        };
        let at = match self.follow.after() {
            Some(at) => at,
            None => At { cluster: None, revision: self.current_revision(&keys, context).await? },
        };
        if !context.quiet {
            patterns::tell_literal(&keys.from, "watch");
            note(format_args!("watching changes after revision {}", at.revision));
        }
        let client = &context.client;
        let previous = self.previous;
        // `Following` waits through an outage, after it has told the user.
        let changes = client.follow(keys.clone(), at, previous).outage_timeout(client.timeout());
        let initial = self.initial.then(|| ReadRequest {
            keys,
            at: Some(at),
            limit: PAGE_KEYS_MAX,
            what: Wanted::Values,
            consistency: Consistency::Linearizable,
        });
        let shows_expiries = self.runs_command()
            || context.format == Format::Json
            || matches!(Fields::of_stdout(), Fields::Shown);
        Ok(WatchFeed { client, previous, changes, initial, shows_expiries, received: Vec::new() })
    }

    /// Returns the revision at which the watch begins. With `--wait`, tries until the cluster answers.
    async fn current_revision(&self, keys: &KeyRange, context: &Context) -> Result<u64, Refusal> {
        let mut is_told = context.quiet;
        loop {
            let refusal = match Follow::now(keys.clone(), context).await {
                Err(refusal) if self.wait && !refusal.is_final() => refusal,
                ended => return ended,
            };
            if !is_told {
                is_told = true;
                note(format_args!("waiting for the cluster: {}", context.explain(&refusal)));
            }
            context.runtime.sleep(WAIT_PAUSE).await;
        }
    }
}

impl Feed for WatchFeed<'_> {
    type Change = Event;

    async fn next(&mut self) -> Result<Option<Vec<Event>>, Refusal> {
        if self.received.is_empty() {
            self.received = self.next_changes().await?.into_iter().map(Event::from).collect();
        }
        if self.shows_expiries {
            event::find_expiries(&mut self.received, self.changes.at().cluster, self.client).await?;
        }
        Ok(Some(mem::take(&mut self.received)))
    }

    fn text(&self, events: &[Event], format: Format, fields: Fields) -> Result<Vec<u8>, Exit> {
        text(events, self.previous, format, fields)
    }
}

impl WatchFeed<'_> {
    async fn next_changes(&mut self) -> Result<Vec<Change>, Refusal> {
        if let Some(request) = &self.initial {
            let page = self.client.read(request.clone()).await?;
            self.initial = request.next(&page);
            return Ok(page.items.into_iter().map(as_put).collect());
        }
        self.changes.next().await
    }
}

/// Returns the change that has last written a key.
fn as_put(item: Item) -> Change {
    Change { key: item.key.clone(), revision: item.modified, item: Some(item), previous: None }
}

/// Returns the lines of changes, one for each.
fn text(events: &[Event], previous: bool, format: Format, fields: Fields) -> Result<Vec<u8>, Exit> {
    let mut text = Vec::new();
    for Event { change, expired } in events {
        match format {
            Format::Json => text.extend_from_slice(json(&object(change, *expired, previous))?.as_bytes()),
            Format::Simple => {
                let Change { key, item, revision, previous } = change;
                let event = if item.is_some() { "put" } else { "delete" };
                text.extend_from_slice(format!("{revision}\t{event}\t").as_bytes());
                fields.push(&mut text, key);
                for value in [item, previous].into_iter().flatten().flat_map(|item| &item.value) {
                    text.push(b'\t');
                    fields.push(&mut text, value);
                }
                // Scripts rely on the columns, so only people get this one.
                if *expired == Some(true) && matches!(fields, Fields::Shown) {
                    text.extend_from_slice(b"\t(expired)");
                }
            }
        }
        text.push(b'\n');
    }
    Ok(text)
}

fn object(change: &Change, expired: Option<bool>, previous: bool) -> ChangeObject<'_> {
    let item = change.item.as_ref();
    let before = change.previous.as_ref().map(|item| PreviousObject {
        value: ValueObject::new(item.value.as_ref()),
        mod_rev: item.modified,
        metadata: Metadata::new(Some(item)),
    });
    ChangeObject {
        event: if item.is_some() { "put" } else { "delete" },
        pair: PairObject::new(&change.key, item.and_then(|item| item.value.as_ref())),
        rev: change.revision,
        expired,
        metadata: item.map(|item| Metadata::new(Some(item))),
        prev: previous.then_some(before),
    }
}

/// Time between two attempts of `--wait`. An attempt can fail at once, for example without a network.
const WAIT_PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(changes: &[Change], previous: bool, format: Format) -> Vec<u8> {
        let events: Vec<Event> = changes.iter().cloned().map(Event::from).collect();
        text(&events, previous, format, Fields::Exact).unwrap()
    }

    #[test]
    fn an_expiry_adds_a_column_only_on_a_terminal() {
        let change = Change { key: "a".into(), item: None, revision: 8, previous: None };
        let events = [Event { change, expired: Some(true) }];
        let line = |fields| text(&events, false, Format::Simple, fields).unwrap();
        assert_eq!(line(Fields::Exact), b"8\tdelete\ta\n");
        assert_eq!(line(Fields::Shown), b"8\tdelete\ta\t(expired)\n");
    }

    #[test]
    fn the_lines_of_changes_are_fixed() {
        let item = Item {
            key: "a".into(),
            value: Some("1".into()),
            created: 3,
            modified: 7,
            version: 2,
            lease: None,
        };
        let changes =
            [as_put(item), Change { key: b"\xff"[..].into(), item: None, revision: 8, previous: None }];
        assert_eq!(lines(&changes, false, Format::Simple), b"7\tput\ta\t1\n8\tdelete\t\xff\n");
        assert_eq!(
            String::from_utf8(lines(&changes, false, Format::Json)).unwrap(),
            concat!(
                r#"{"event":"put","key":"a","value":"1","rev":7,"create_rev":3,"version":2,"lease":null}"#,
                "\n",
                r#"{"event":"delete","key_b64":"/w==","rev":8}"#,
                "\n"
            )
        );
    }

    #[test]
    fn the_state_before_a_change_is_told_on_request() {
        let item = |value: &'static str, modified, version| Item {
            key: "a".into(),
            value: Some(value.into()),
            created: 3,
            modified,
            version,
            lease: Some(0x1f),
        };
        let (old, new) = (item("1", 3, 1), item("2", 7, 2));
        let changes = [
            Change { key: "a".into(), item: Some(old.clone()), revision: 3, previous: None },
            Change { key: "a".into(), item: Some(new.clone()), revision: 7, previous: Some(old) },
            Change { key: "a".into(), item: None, revision: 8, previous: Some(new) },
        ];
        assert_eq!(
            lines(&changes, true, Format::Simple),
            b"3\tput\ta\t1\n7\tput\ta\t2\t1\n8\tdelete\ta\t2\n"
        );
        let json = String::from_utf8(lines(&changes, true, Format::Json)).unwrap();
        let json: Vec<_> = json.lines().collect();
        let put = r#"{"event":"put","key":"a","value":"#;
        let old = r#"{"value":"1","mod_rev":3,"create_rev":3,"version":1,"lease":"1f"}"#;
        let new = r#"{"value":"2","mod_rev":7,"create_rev":3,"version":2,"lease":"1f"}"#;
        assert_eq!(
            json,
            [
                format!(r#"{put}"1","rev":3,"create_rev":3,"version":1,"lease":"1f","prev":null}}"#),
                format!(r#"{put}"2","rev":7,"create_rev":3,"version":2,"lease":"1f","prev":{old}}}"#),
                format!(r#"{{"event":"delete","key":"a","rev":8,"prev":{new}}}"#),
            ]
        );
    }
}
