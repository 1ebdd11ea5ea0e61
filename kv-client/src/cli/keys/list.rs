//! `list [PREFIX]`

use std::ffi::OsString;

use clap::Args;
use kv_client::api::{Age, KeyRange, ReadRequest, Wanted};
use serde::Serialize;

use super::get::{Freshness, GetObject, tell_age};
use crate::cli::common::context::Context;
use crate::cli::common::earlier::Earlier;
use crate::cli::common::read::{self, Page, Pages};
use crate::cli::io::input;
use crate::cli::io::output::{Fields, json, print_json, print_line, print_while_read};
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// List keys, in the order of their bytes
#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    keys: Keys,
    /// Stop after N keys
    #[arg(long, value_name = "N", value_parser = input::number(0..=u64::MAX))]
    limit: Option<u64>,
    /// Print a tab and the value after each key; JSON always has the value
    #[arg(long)]
    values: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with = "values")]
    count: bool,
    /// Consistency of the read
    #[arg(long, value_enum, default_value_t = Freshness::Linearizable)]
    consistency: Freshness,
    #[command(flatten)]
    earlier: Earlier,
}

/// Range of keys.
#[derive(Clone, Debug, Args)]
pub(crate) struct Keys {
    /// Only keys that begin with PREFIX; all keys if omitted
    #[arg(allow_hyphen_values = true)]
    prefix: Option<OsString>,
    /// The same as the argument PREFIX, as in `delete`
    #[arg(
        long = "prefix",
        value_name = "PREFIX",
        conflicts_with_all = ["prefix", "from", "to"],
        allow_hyphen_values = true
    )]
    prefix_option: Option<OsString>,
    /// Only keys from this one on
    #[arg(long, value_name = "KEY", conflicts_with = "prefix", allow_hyphen_values = true)]
    from: Option<OsString>,
    /// Only keys before this one, without it
    #[arg(long, value_name = "KEY", conflicts_with = "prefix", allow_hyphen_values = true)]
    to: Option<OsString>,
}

impl Keys {
    /// Returns the prefix, which is empty if none is given.
    fn prefix(&self) -> &[u8] {
        self.prefix.as_ref().or(self.prefix_option.as_ref()).map_or(&[], |prefix| prefix.as_encoded_bytes())
    }

    /// Returns whether any argument selects keys.
    pub(crate) fn is_given(&self) -> bool {
        [&self.prefix, &self.prefix_option, &self.from, &self.to].into_iter().any(Option::is_some)
    }
}

impl From<Keys> for KeyRange {
    fn from(keys: Keys) -> Self {
        match keys.prefix.or(keys.prefix_option) {
            Some(prefix) => Self::of_prefix(input::bytes(prefix)),
            None => {
                Self { from: keys.from.map(input::bytes).unwrap_or_default(), to: keys.to.map(input::bytes) }
            }
        }
    }
}

#[derive(Serialize)]
struct CountObject {
    count: u64,
}

impl List {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.list(context).await.err().unwrap_or(Exit::Done)
    }

    async fn list(&self, context: &Context) -> Result<(), Exit> {
        let limit = self.limit.unwrap_or(u64::MAX);
        let (mut count, mut age) = (0, Age::Linearizable);
        let mut pages = Pages::new(&context.client);
        let mut next = Some(self.request(context.format));
        while let Some(mut request) = next.take().filter(|_| count < limit) {
            request.limit = u32::try_from(limit - count).unwrap_or(u32::MAX);
            let page = pages.read(&request, self.earlier.at().is_some()).await;
            let page = page.map_err(|refusal| {
                let after = if count == 0 { String::new() } else { format!(" on after {count} keys") };
                read::refused(context, &format!("cannot read{after}"), request.at, &refusal)
            })?;
            count += page.reply.count;
            age = age.max(page.reply.age);
            if !self.count && !print_while_read(&text(&page, context.format, Fields::of_stdout())?)? {
                return Ok(());
            }
            next = request.next(&page.reply);
        }
        if context.format == Format::Simple && !context.quiet {
            tell_age(age);
        }
        if count == 0 && !context.quiet {
            patterns::tell_literal(self.keys.prefix(), "list");
        }
        match (self.count, context.format) {
            (false, _) => Ok(()),
            (true, Format::Json) => print_json(&CountObject { count }),
            (true, Format::Simple) => print_line(&count.to_string()),
        }
    }

    /// Returns the request for the first page.
    fn request(&self, format: Format) -> ReadRequest {
        let what = match (self.count, self.values || format == Format::Json) {
            (true, _) => Wanted::Count,
            (false, true) => Wanted::Values,
            (false, false) => Wanted::Keys,
        };
        let (keys, consistency) = (self.keys.clone().into(), self.consistency.into());
        ReadRequest { keys, at: self.earlier.at(), limit: 0, what, consistency }
    }
}

/// Returns the lines of a page, one for each key.
fn text(page: &Page, format: Format, fields: Fields) -> Result<Vec<u8>, Exit> {
    let mut text = Vec::new();
    for item in &page.reply.items {
        match format {
            Format::Json => {
                let object = GetObject::new(&item.key, page, Some(item), None);
                text.extend_from_slice(json(&object)?.as_bytes());
            }
            Format::Simple => {
                fields.push(&mut text, &item.key);
                if let Some(value) = &item.value {
                    text.push(b'\t');
                    fields.push(&mut text, value);
                }
            }
        }
        text.push(b'\n');
    }
    Ok(text)
}
