//! `list [PREFIX]`

use std::ffi::OsString;

use clap::Args;
use kv_client::api::{Age, FolderEntry, Folders, KEY_SIZE_MAX, KeyRange, ReadReply, ReadRequest, Wanted};
use serde::Serialize;

use super::du;
use super::get::{Freshness, GetObject, PairObject, tell_age};
use crate::cli::common::context::Context;
use crate::cli::common::earlier::Earlier;
use crate::cli::common::read;
use crate::cli::io::input;
use crate::cli::io::output::{Fields, json, print_json, print_line, print_while_read};
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// List keys, in the order of their bytes
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kv-client list app/ --values\n  kv-client list config/ --depth 1")]
pub(crate) struct List {
    #[command(flatten)]
    keys: Keys,
    /// Show N levels below PREFIX, as `ls` shows one. Deeper keys appear once, as their folder, which ends with the separator
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "to"], value_parser = input::number(1..=DEPTH_MAX))]
    depth: Option<u64>,
    /// Character between the levels of a key, such as : or . [default: /]
    #[arg(long, value_name = "CHAR", requires = "depth", value_parser = du::separator)]
    separator: Option<u8>,
    /// Stop after N keys and folders
    #[arg(long, value_name = "N", value_parser = input::number(0..=u64::MAX))]
    limit: Option<u64>,
    /// Print a tab and the value after each key; JSON always has the value
    #[arg(long)]
    values: bool,
    /// Print only the number of keys and folders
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
    prefix: Option<OsString>,
    /// The same as the argument PREFIX, as in `delete`
    #[arg(
        long = "prefix",
        value_name = "PREFIX",
        conflicts_with_all = ["prefix", "from", "to"]
    )]
    prefix_option: Option<OsString>,
    /// Only keys from this one on
    #[arg(long, value_name = "KEY", conflicts_with = "prefix")]
    from: Option<OsString>,
    /// Only keys before this one, without it
    #[arg(long, value_name = "KEY", conflicts_with = "prefix")]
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

#[derive(Serialize)]
struct FolderObject<'a> {
    #[serde(flatten)]
    name: PairObject<'a>,
    folder: bool,
}

impl List {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.list(context).await.err().unwrap_or(Exit::Done)
    }

    async fn list(&self, context: &Context) -> Result<(), Exit> {
        let limit = self.limit.unwrap_or(u64::MAX);
        let mut count = 0;
        let mut age = Age::Linearizable;
        let mut next = Some(self.request(context.format));
        while let Some(mut request) = next.take().filter(|_| count < limit) {
            if self.depth.is_none() {
                request.limit = u32::try_from(limit - count).unwrap_or(u32::MAX);
            }
            let page = context.client.read(request.clone()).await;
            let mut page = page.map_err(|refusal| {
                let after = if count == 0 { String::new() } else { format!(" on after {count} keys") };
                read::refused(context, &format!("cannot read{after}"), request.at, &refusal)
            })?;
            age = age.max(page.age);

            let mut entries: Vec<FolderEntry>;
            if let Some(folders) = self.folders() {
                (entries, next) = folders.group(&request, &mut page);
                entries.truncate(usize::try_from(limit - count).unwrap_or(usize::MAX));
                count += entries.len() as u64;
            } else {
                next = request.next(&page);
                entries = page.items.drain(..).map(|item| FolderEntry { folder: None, item }).collect();
                count += page.count;
            }
            if !self.count && !print_while_read(&text(&entries, &page, context.format)?)? {
                return Ok(());
            }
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

    fn folders(&self) -> Option<Folders> {
        let separator = self.separator.unwrap_or(b'/');
        Some(Folders { prefix_size: self.keys.prefix().len(), separator, depth: self.depth? as usize })
    }

    /// Returns the request for the first page.
    fn request(&self, format: Format) -> ReadRequest {
        let what = match (self.count, self.values || format == Format::Json) {
            (true, _) if self.depth.is_none() => Wanted::Count,
            (false, true) => Wanted::Values,
            _ => Wanted::Keys,
        };
        let (keys, consistency) = (self.keys.clone().into(), self.consistency.into());
        ReadRequest { keys, at: self.earlier.at(), limit: Folders::KEYS_PER_ENTRY, what, consistency }
    }
}

/// Returns a line for each entry of a page.
fn text(entries: &[FolderEntry], page: &ReadReply, format: Format) -> Result<Vec<u8>, Exit> {
    let fields = Fields::of_stdout();
    let mut text = Vec::new();
    for FolderEntry { folder, item } in entries {
        match (format, folder) {
            (Format::Json, Some(name)) => {
                let object = FolderObject { name: PairObject::new(name, None), folder: true };
                text.extend_from_slice(json(&object)?.as_bytes());
            }
            (Format::Json, None) => {
                let object = GetObject::new(&item.key, page, Some(item), None);
                text.extend_from_slice(json(&object)?.as_bytes());
            }
            (Format::Simple, Some(name)) => fields.push(&mut text, name),
            (Format::Simple, None) => {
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

/// No key has more separators.
const DEPTH_MAX: u64 = KEY_SIZE_MAX as u64;
