//! `get KEY`

use std::ffi::OsString;
use std::str;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use kv_client::api::{Age, Consistency, Item, ReadReply};
use kv_client::json::trace_id_text;
use kv_client::terminal;
use serde::Serialize;

use crate::cli::common::context::{Context, Followed};
use crate::cli::common::earlier::Earlier;
use crate::cli::common::read::{self, Metadata};
use crate::cli::io::input;
use crate::cli::io::output::{base64, note, print, print_json, print_raw};
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// Print the value of a key
#[derive(Debug, Args)]
pub(crate) struct Get {
    /// Key, 1 to 4096 bytes
    key: OsString,
    /// Print exactly the bytes of the value, without a newline after them
    #[arg(long)]
    raw: bool,
    /// Consistency of the read
    #[arg(long, value_enum, default_value_t = Freshness::Linearizable)]
    consistency: Freshness,
    #[command(flatten)]
    earlier: Earlier,
    #[command(flatten)]
    trace: TraceFlag,
}

/// [`Consistency`] on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Freshness {
    /// Sees every write that was answered before
    Linearizable,
    /// Sees what one node has applied, and prints how old that may be
    Stale,
}

impl Get {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        if self.raw && context.format == Format::Json {
            return Exit::Usage.because("--raw cannot be combined with JSON output; add --output simple");
        }

        let Followed { client, trace } = context.followed(self.trace);
        let (key, at, consistency) = (input::bytes(self.key), self.earlier.at(), self.consistency.into());
        // A present value without its metadata needs only the smaller request.
        if at.is_none() && context.format == Format::Simple {
            let reply = match consistency {
                Consistency::Linearizable => client.get(key.clone()).await,
                Consistency::Stale => client.get_stale(key.clone()).await,
            };
            let reply = match reply {
                Ok(reply) => reply,
                Err(refusal) => return context.refused("cannot read", &refusal),
            };
            let value = reply.value.as_ref().map(|found| &found.value);
            let exit = if value.is_some() { Exit::Done } else { Exit::NotFound };
            return tell(&key, value, reply.age, self.raw, context.quiet).err().unwrap_or(exit);
        }

        let page = match read::key(&client, &key, at, consistency).await {
            Ok(page) => page,
            Err(refusal) => return read::refused(context, "cannot read", at, &refusal),
        };
        let item = page.items.first();
        let exit = if item.is_some() { Exit::Done } else { Exit::NotFound };
        let printed = match context.format {
            Format::Json => print_json(&GetObject::new(&key, &page, item, trace)),
            Format::Simple => {
                tell(&key, item.and_then(|item| item.value.as_ref()), page.age, self.raw, context.quiet)
            }
        };
        printed.err().unwrap_or(exit)
    }
}

impl From<Freshness> for Consistency {
    fn from(freshness: Freshness) -> Self {
        match freshness {
            Freshness::Linearizable => Self::Linearizable,
            Freshness::Stale => Self::Stale,
        }
    }
}

/// Prints the maximum age of a stale answer to stderr.
pub(crate) fn tell_age(age: Age) {
    match age {
        Age::Linearizable => {}
        Age::AtMostMs(ms) => note(format_args!("stale read, at most {ms} ms old")),
        Age::Unbounded => note("stale read, of unknown age"),
    }
}

fn tell(key: &Bytes, value: Option<&Bytes>, age: Age, raw: bool, quiet: bool) -> Result<(), Exit> {
    if !quiet {
        tell_age(age);
    }
    match value {
        Some(value) => {
            if raw {
                return print_raw(value);
            }
            print(value)?;
            print(b"\n")
        }
        None => {
            Exit::NotFound.because(format_args!("key `{}` not found", terminal::field(key)));
            if !quiet {
                patterns::tell_literal(key, "list --values");
            }
            Ok(())
        }
    }
}

/// Key and value in JSON. Bytes that are not UTF-8 are in the field whose name ends in `_b64`.
#[derive(Debug, Serialize)]
pub(crate) struct PairObject<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_b64: Option<String>,
    #[serde(flatten)]
    value: ValueObject<'a>,
}

/// Value in JSON. Bytes that are not UTF-8 are in `value_b64`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ValueObject<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_b64: Option<String>,
}

impl<'a> PairObject<'a> {
    pub(crate) fn new(key: &'a [u8], value: Option<&'a Bytes>) -> Self {
        let (key, key_b64) = text_or_base64(key);
        Self { key, key_b64, value: ValueObject::new(value) }
    }
}

impl<'a> ValueObject<'a> {
    pub(crate) fn new(value: Option<&'a Bytes>) -> Self {
        let (value, value_b64) = value.map(|value| text_or_base64(value)).unwrap_or_default();
        Self { value, value_b64 }
    }
}

/// JSON of a key that was read.
#[derive(Debug, Serialize)]
pub(crate) struct GetObject<'a> {
    found: bool,
    #[serde(flatten)]
    pair: PairObject<'a>,
    rev: u64,
    mod_rev: Option<u64>,
    #[serde(flatten)]
    metadata: Metadata,
    consistency: &'static str,
    /// Maximum age of the answer; null if it is linearizable or the age is unbounded.
    age_ms: Option<u64>,
    /// With `--trace`: the id of the trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<String>,
}

impl<'a> GetObject<'a> {
    /// Returns the JSON of one key of a page; `item` is `None` if the key does not exist.
    pub(crate) fn new(key: &'a [u8], page: &ReadReply, item: Option<&'a Item>, trace: Option<u128>) -> Self {
        Self {
            found: item.is_some(),
            pair: PairObject::new(key, item.and_then(|item| item.value.as_ref())),
            rev: page.revision,
            mod_rev: item.map(|item| item.modified),
            metadata: Metadata::new(item),
            consistency: if page.age == Age::Linearizable { "linearizable" } else { "stale" },
            age_ms: match page.age {
                Age::AtMostMs(ms) => Some(ms),
                Age::Linearizable | Age::Unbounded => None,
            },
            trace: trace.map(trace_id_text),
        }
    }
}

fn text_or_base64(bytes: &[u8]) -> (Option<&str>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) => (Some(text), None),
        Err(_) => (None, Some(base64(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(key: &'static [u8], value: Option<&'static [u8]>, age: Age) -> String {
        let item = value.map(|value| Item {
            key: key.into(),
            value: Some(value.into()),
            created: 3,
            modified: 5,
            version: 2,
            lease: Some(0x1f),
        });
        let page =
            ReadReply { items: Vec::new(), count: 0, next: None, revision: 9, cluster: 1, age, leader: None };
        serde_json::to_string(&GetObject::new(key, &page, item.as_ref(), None)).unwrap()
    }

    #[test]
    fn the_json_of_a_read_is_fixed() {
        assert_eq!(
            json(b"k", Some(b"v"), Age::Linearizable),
            concat!(
                r#"{"found":true,"key":"k","value":"v","rev":9,"mod_rev":5,"create_rev":3,"version":2,"#,
                r#""lease":"1f","consistency":"linearizable","age_ms":null}"#
            )
        );
        assert_eq!(
            json(b"\xff", Some(b"\xff\xef"), Age::AtMostMs(30)),
            concat!(
                r#"{"found":true,"key_b64":"/w==","value_b64":"/+8=","rev":9,"mod_rev":5,"create_rev":3,"#,
                r#""version":2,"lease":"1f","consistency":"stale","age_ms":30}"#
            )
        );
        assert_eq!(
            json(b"k", None, Age::Unbounded),
            concat!(
                r#"{"found":false,"key":"k","rev":9,"mod_rev":null,"create_rev":null,"version":null,"#,
                r#""lease":null,"consistency":"stale","age_ms":null}"#
            )
        );
    }
}
