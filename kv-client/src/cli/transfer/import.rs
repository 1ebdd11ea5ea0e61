//! `import [FILE]`

mod surplus;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::os::fd::AsFd as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::Args;
use indicatif::{HumanBytes, HumanCount};
use kv_client::api::{Item, KvError, check_key, check_value, is_lock_key};
use kv_client::{Outcome, Reason, Refusal};
use serde::Serialize;

use super::bulk::{self, Account, AccountObject, KeyLine, counted};
use super::change::{Change, Expiry};
use super::formats::{
    self, Budget, Columns, Content, Encoding, FileFormat, Options, Pair, SIZE_MAX, TooLarge, folder, quoted,
};
use super::leased::{self, Leased};
use super::lookup;
use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::input;
use crate::cli::io::output::{note, print_json, print_line};
use crate::cli::{Exit, Format};

/// Put the keys of a file or directory: JSON, YAML, TOML, .properties, .env, CSV, or an export of this store, Consul or etcd
///
/// The whole input is checked first, so one that is empty, cut off or has a mistake writes nothing. Keys that have their
/// value already are not written again, the keys of locks are left alone, and only --delete deletes keys. If the command
/// ends early, the same command continues.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// File or directory; `-` reads stdin
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Format of the file [default: detected from its name and content]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Put this before each key, as in `app/`
    #[arg(long)]
    prefix: Option<OsString>,
    /// Remove this from the beginning of each key first
    #[arg(long, value_name = "PREFIX")]
    strip_prefix: Option<OsString>,
    /// Also delete the keys below --prefix that the input does not have. Keys with a lease stay
    #[arg(long)]
    delete: bool,
    /// Let --delete work on all keys of the store, instead of those below a prefix
    #[arg(long, requires = "delete", conflicts_with = "prefix")]
    whole_store: bool,
    /// Print what would change, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Create only the keys that do not exist
    #[arg(long)]
    keep_existing: bool,
    /// Treatment of keys that had a lease when they were exported [default: refuse the file]
    #[arg(long, value_enum)]
    leased: Option<Leased>,
    /// CSV: names of the columns with the keys and the values. Other columns are left out [default: key,value]
    #[arg(long, value_name = "KEY,VALUE", value_parser = columns)]
    columns: Option<Columns>,
    /// CSV: the file has no header, and each row is a key and a value
    #[arg(long, conflicts_with = "columns")]
    no_header: bool,
    /// YAML and .properties: numbers of the documents to read, from 1. A later one overrides the keys of earlier ones
    #[arg(long, value_name = "N,..", value_delimiter = ',')]
    document: Vec<usize>,
    /// JSON, YAML and TOML: make a key of each item of a list, as in servers/0/url [default: one key with the list as JSON]
    #[arg(long)]
    split_lists: bool,
    /// Encoding of a file without a byte-order mark, such as windows-1252, utf-16le or shift_jis [default: utf-8]
    #[arg(long)]
    encoding: Option<Encoding>,
}

/// State of a key in the cluster, compared with the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    Missing,
    Present {
        is_same: bool,
        has_lease: bool,
    },
    /// It is the key of a lock, or of a candidate who waits for one.
    Lock,
    /// The user may not read it.
    Unread,
}

/// Changes that the import makes.
#[derive(Debug)]
struct Plan {
    changes: Vec<Change>,
    /// Word for each change: `create`, `change`, `put` or `delete`.
    actions: Vec<&'static str>,
    counts: Counts,
}

/// Numbers of the file's keys, by what is to be done with them.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Counts {
    keys: usize,
    create: usize,
    change: usize,
    /// Keys that are written without a comparison.
    put: usize,
    unchanged: usize,
    kept: usize,
    leased: usize,
    /// Keys of the cluster that the file does not have.
    delete: usize,
    /// Keys that were not deleted, because they were written meanwhile.
    conflicts: usize,
}

#[derive(Serialize)]
struct ImportedObject {
    /// `None` in a dry run.
    #[serde(flatten)]
    account: Option<AccountObject>,
    dry_run: bool,
    format: String,
    #[serde(flatten)]
    counts: Counts,
    message: String,
}

impl Import {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.import(context).await.unwrap_or_else(|exit| exit)
    }

    async fn import(&self, context: &Context) -> Result<Exit, Exit> {
        bulk::refuse_token_file(context)?;
        self.check_prefixes()
            .map_err(|mistake| Exit::Usage.because(format_args!("nothing was written: {mistake}")))?;
        let (format, mut content) = self.load().map_err(|mistake| {
            let is_limit = mistake.is::<KvError>() || mistake.is::<TooLarge>();
            let exit = if is_limit { Exit::Limit } else { Exit::Usage };
            exit.because(format_args!("nothing was written: {}: {mistake:#}", self.name()))
        })?;
        if !context.quiet {
            for sentence in &content.notes {
                note(sentence);
            }
        }

        context.set_unfinished("nothing was written".to_owned());
        let refused = |refusal| write::tell(&Outcome::NotCommitted(Reason::Refused(refusal)), None, context);
        // This comes before keys of the file are left out, since those are not to be deleted.
        let deletes = if self.delete {
            surplus::deletes(self.prefix(), &content.pairs, context).await.map_err(refused)?
        } else {
            Vec::new()
        };
        let keys = content.pairs.len();
        content.pairs.retain(|pair| !leased::is_left_out(&pair.key, pair.lease, self.leased));
        if content.pairs.is_empty() && !deletes.is_empty() {
            return Err(Exit::Usage.because(format_args!(
                "nothing was written: all keys of {} are left out because of a lease",
                self.name()
            )));
        }
        let counts =
            Counts { keys, leased: keys - content.pairs.len(), delete: deletes.len(), ..Counts::default() };
        let found = compare(&content.pairs, context).await.map_err(refused)?;
        if !deletes.is_empty() && may_be_error_message(format, &found) {
            return Err(Exit::Usage.because(format_args!(
                "nothing was written: {} would leave no key as it is, so it may be an error message. If it is \
                 data, import it without --delete first, and then with it",
                self.name()
            )));
        }
        let mut plan = self.plan(content.pairs, &found, counts)?;
        // The deletes come last, so that a key that the file has renamed is not missing for long.
        plan.changes.extend(deletes);
        plan.actions.resize(plan.changes.len(), "delete");
        if self.dry_run {
            preview(&plan, format, context)?;
            return Ok(Exit::Done);
        }
        let account = bulk::apply(&plan.changes, "writing", ADVICE, context).await;
        Ok(report(&account, &plan, format, context))
    }

    /// Refuses a prefix that covers other keys than the user thinks. An empty one is mostly an unset variable.
    fn check_prefixes(&self) -> anyhow::Result<()> {
        for (name, given) in [("--prefix", &self.prefix), ("--strip-prefix", &self.strip_prefix)] {
            ensure!(
                given.as_ref().is_none_or(|given| !given.is_empty()),
                "{name} is empty; leave it out if you mean that"
            );
        }
        if self.delete && !self.whole_store {
            let prefix = self.prefix();
            let last = prefix.last().context("--delete needs --prefix, or --whole-store for all keys")?;
            ensure!(
                is_separator(*last),
                "--delete would also remove keys such as {}; end the prefix with `/` or another separator",
                quoted([&prefix[..], b"2/key"].concat())
            );
        }
        Ok(())
    }

    /// Reads and checks the whole input. Returns its keys as they will be written, in ascending order.
    fn load(&self) -> anyhow::Result<(FileFormat, Content)> {
        let (format, mut content) =
            if !self.is_stdin() && self.file.is_dir() { self.read_folder()? } else { self.read_file()? };
        self.rename_keys(format, &mut content)?;
        ensure!(!content.pairs.is_empty(), "it has no keys");
        content.sort()?;
        if let Some(question) = leased::question(&content.pairs).filter(|_| self.leased.is_none()) {
            anyhow::bail!(question);
        }
        Ok((format, content))
    }

    fn read_folder(&self) -> anyhow::Result<(FileFormat, Content)> {
        let options_of_files = [
            ("--format", self.format.is_some_and(|format| format != FileFormat::Folder)),
            ("--columns", self.columns.is_some()),
            ("--no-header", self.no_header),
            ("--document", !self.document.is_empty()),
            ("--split-lists", self.split_lists),
            ("--encoding", self.encoding.is_some()),
        ];
        for (name, is_given) in options_of_files {
            ensure!(!is_given, "it is a directory, whose files are values as they are; leave {name} out");
        }
        Ok((FileFormat::Folder, folder::read(&self.file, Budget::of_this_process())?))
    }

    fn read_file(&self) -> anyhow::Result<(FileFormat, Content)> {
        let file = if self.is_stdin() {
            ensure!(!io::stdin().is_terminal(), "it is a terminal; name a file or a directory");
            File::from(io::stdin().as_fd().try_clone_to_owned()?)
        } else {
            File::open(&self.file)?
        };
        let mut budget = Budget::of_this_process();
        let bytes = read_bytes(&file, &mut budget)?;

        let unnamed = self.no_header.then_some(Columns::Unnamed);
        let options = Options {
            format: self.format,
            encoding: self.encoding,
            columns: self.columns.clone().or(unnamed).unwrap_or(Columns::Usual),
            documents: self.document.clone(),
            splits_lists: self.split_lists,
            is_piped: !file.metadata()?.is_file(),
            budget,
        };
        formats::read(&self.file, bytes, &options)
    }

    /// Applies `--strip-prefix` and `--prefix`, and checks the keys and values against the limits.
    fn rename_keys(&self, format: FileFormat, content: &mut Content) -> anyhow::Result<()> {
        let prefix = self.prefix();
        let stripped = self.strip_prefix.clone().map(input::bytes).unwrap_or_default();
        // Consul keeps a folder as a key without a value. Without its name, nothing is left of it.
        if prefix.is_empty() && (!stripped.is_empty() || format == FileFormat::Jsonl) {
            content.pairs.retain(|pair| pair.key != stripped || !pair.value.is_empty());
        }
        // With `--strip-prefix qa --prefix dev`, the key `qa2` is meant to become `dev2`.
        let ends_in_a_word = |text: &[u8]| text.last().is_some_and(u8::is_ascii_alphanumeric);
        let lacks_separator = ends_in_a_word(&prefix) && !ends_in_a_word(&stripped);
        for pair in &mut content.pairs {
            let about = |pair: &Pair| format!("{}the key {}", pair.place(), quoted(&pair.key));
            let rest = pair.key.strip_prefix(&stripped[..]);
            let rest =
                rest.with_context(|| format!("{} does not begin with {}", about(pair), quoted(&stripped)))?;
            ensure!(
                !(lacks_separator && rest.first().is_some_and(u8::is_ascii_alphanumeric)),
                "{} would become {}; end the prefix with `/` or another separator",
                about(pair),
                quoted([&prefix[..], rest].concat())
            );
            if !prefix.is_empty() || !stripped.is_empty() {
                content.budget.charge(prefix.len())?;
                pair.key = [&prefix[..], rest].concat().into();
            }
            check_key(&pair.key).and_then(|()| check_value(&pair.value)).with_context(|| {
                if pair.key.is_empty() { format!("line {}", pair.line) } else { about(pair) }
            })?;
        }
        Ok(())
    }

    fn plan(&self, pairs: Vec<Pair>, found: &[Found], counts: Counts) -> Result<Plan, Exit> {
        let mut plan = Plan {
            changes: Vec::with_capacity(pairs.len()),
            actions: Vec::with_capacity(pairs.len()),
            counts,
        };

        let if_modified = self.keep_existing.then_some(0);
        for (Pair { key, value, lease, .. }, found) in pairs.into_iter().zip(found) {
            // A pair with a lease gets here only with `--leased permanent`.
            let keeps_lease = lease.is_none();
            let expiry = if keeps_lease { Expiry::Keep } else { Expiry::Never };
            let change = Change { if_modified, ..Change::put(key, value, expiry) };
            let (count, action) = match *found {
                Found::Present { is_same: true, has_lease } if keeps_lease || !has_lease => {
                    (&mut plan.counts.unchanged, None)
                }
                Found::Present { .. } if self.keep_existing => (&mut plan.counts.kept, None),
                Found::Present { .. } => (&mut plan.counts.change, Some("change")),
                Found::Lock => (&mut plan.counts.leased, None),
                Found::Missing => (&mut plan.counts.create, Some("create")),
                Found::Unread => (&mut plan.counts.put, Some("put")),
            };
            *count += 1;
            let Some(action) = action else { continue };
            let has_lease = matches!(found, Found::Present { has_lease: true, .. });
            if keeps_lease && has_lease && change.is_too_large_for_transaction() {
                return Err(Exit::Limit.because(format_args!(
                    "nothing was written: the value of {} is too large to keep the key's lease; delete the key first",
                    quoted(&change.key)
                )));
            }
            plan.changes.push(change);
            plan.actions.push(action);
        }
        Ok(plan)
    }

    fn prefix(&self) -> Bytes {
        self.prefix.clone().map(input::bytes).unwrap_or_default()
    }

    fn is_stdin(&self) -> bool {
        self.file.as_os_str() == "-"
    }

    fn name(&self) -> String {
        if self.is_stdin() { "stdin".to_owned() } else { self.file.display().to_string() }
    }
}

/// Returns whether a byte can end a prefix without being part of a word.
fn is_separator(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric()
}

fn read_bytes(file: &File, budget: &mut Budget) -> anyhow::Result<Vec<u8>> {
    // The size of a pipe is 0.
    let size = file.metadata()?.len();
    let too_large = format!("it is larger than {}: split it", HumanBytes(SIZE_MAX));
    ensure!(size <= SIZE_MAX, too_large);

    // A buffer that grows would need its old and its new size at once. With one byte more than its size, a
    // file ends in the first part.
    let mut parts: Vec<Vec<u8>> = Vec::new();
    let mut part_size = usize::try_from(size + 1)?;
    let mut total = 0;
    loop {
        budget.charge(part_size)?;
        let mut part = Vec::with_capacity(part_size);
        let count = file.take(part_size as u64).read_to_end(&mut part)?;
        total += count;
        ensure!(total as u64 <= SIZE_MAX, too_large);
        let is_last = count < part_size;
        if is_last && parts.is_empty() {
            return Ok(part);
        }
        parts.push(part);
        if is_last {
            budget.charge(total)?;
            return Ok(parts.concat());
        }
        part_size = PART_SIZE;
    }
}

/// Returns whether an input confirms none of the present keys, and has a format that the error of a web service can have too.
fn may_be_error_message(format: FileFormat, found: &[Found]) -> bool {
    use FileFormat::{Env, Json, Properties, Toml, Yaml};
    let is_new = |found: &Found| matches!(found, Found::Missing | Found::Present { is_same: false, .. });
    matches!(format, Json | Yaml | Toml | Properties | Env) && found.iter().all(is_new)
}

/// Returns the state of each key in the cluster. The pairs must be in ascending order.
async fn compare(pairs: &[Pair], context: &Context) -> Result<Vec<Found>, Refusal> {
    let mut found = Vec::with_capacity(pairs.len());
    let note = |pair: &Pair, item: Option<&Item>| {
        found.push(match item {
            None => Found::Missing,
            Some(item) if is_lock_key(&item.key, item.lease) => Found::Lock,
            Some(item) => Found::Present {
                is_same: item.value.as_ref() == Some(&pair.value),
                has_lease: item.lease.is_some(),
            },
        });
    };
    match lookup::each(pairs, |pair| &pair.key, note, "comparing", context).await {
        // The user may have the right to write the keys, but not to read everything between them.
        Err(refusal) if refusal.is_denial() => found.resize(pairs.len(), Found::Unread),
        result => result?,
    }
    Ok(found)
}

fn preview(plan: &Plan, format: FileFormat, context: &Context) -> Result<(), Exit> {
    let lines = plan.changes.iter().zip(&plan.actions);
    let lines =
        lines.map(|(change, action)| KeyLine { action, key: &change.key, value: change.value.as_ref() });
    bulk::print_keys(lines, context.format)?;
    let counts = plan.counts;
    let message = format!("dry run, nothing was written: {}", counts.sentence(format, &TO_DO));
    match context.format {
        Format::Json => print_json(&ImportedObject {
            account: None,
            dry_run: true,
            format: format.to_string(),
            counts,
            message,
        }),
        Format::Simple => {
            if !context.quiet {
                note(message);
            }
            Ok(())
        }
    }
}

/// Prints the result. An output error does not change the exit code, since the outcome is known.
fn report(account: &Account, plan: &Plan, format: FileFormat, context: &Context) -> Exit {
    let mut counts = plan.counts;
    let deletes = &plan.changes[plan.changes.len() - counts.delete..];
    let is_delete = |key: &&Bytes| deletes.binary_search_by(|change| change.key.cmp(key)).is_ok();
    let spared: Vec<&Bytes> = account.conflicts.iter().filter(is_delete).collect();
    counts.delete -= spared.len();
    counts.conflicts = spared.len();
    let _ = bulk::print_keys(
        spared.iter().map(|key| KeyLine { action: "conflict", key, value: None }),
        context.format,
    );

    // With `--keep-existing`, the other keys were created after the comparison, or could not be compared.
    let kept = account.conflicts.len() - spared.len();
    let unread = kept.min(counts.put);
    counts.put -= unread;
    counts.create -= kept - unread;
    counts.kept += kept;

    let exit = if account.has_failed() || spared.is_empty() { account.exit() } else { Exit::ConditionFailed };
    let message = match account.revision {
        _ if account.has_failed() => account.failure_text(ADVICE, context),
        Some(revision) => format!("{}; committed up to revision {revision}", counts.sentence(format, &DONE)),
        None => format!("{}; nothing to write", counts.sentence(format, &DONE)),
    };
    let _ = match context.format {
        Format::Json => {
            let account = Some(account.object(!spared.is_empty()));
            print_json(&ImportedObject {
                account,
                dry_run: false,
                format: format.to_string(),
                counts,
                message,
            })
        }
        Format::Simple if exit != Exit::Done => return exit.because(message),
        Format::Simple if context.quiet => Ok(()),
        Format::Simple => print_line(&message),
    };
    exit
}

impl Counts {
    fn sentence(self, format: FileFormat, verbs: &Verbs) -> String {
        let parts = [
            (self.create, verbs.create),
            (self.change, verbs.change),
            (self.put, verbs.put),
            (self.delete, verbs.delete),
            (self.conflicts, "not deleted because of a newer write"),
            (self.unchanged, "unchanged"),
            (self.kept, "kept with another value"),
            (self.leased, "left out because of a lease"),
        ];
        let parts = parts.into_iter().filter(|(count, _)| *count > 0);
        let parts: Vec<_> =
            parts.map(|(count, words)| format!("{} {words}", HumanCount(count as u64))).collect();
        format!("{} ({format}): {}", counted(self.keys, "key"), parts.join(", "))
    }
}

/// Words for the changes, before or after they are made.
struct Verbs {
    create: &'static str,
    change: &'static str,
    put: &'static str,
    delete: &'static str,
}

fn columns(text: &str) -> anyhow::Result<Columns> {
    let (key, value) = text.split_once(',').context("must be two names with a comma between them")?;
    let key = key.trim().to_owned();
    let value = value.trim().to_owned();
    ensure!(!key.is_empty() && !value.is_empty() && key != value, "must be two different names");
    Ok(Columns::Named { key, value })
}

/// Size of the parts in which an input of unknown size is read.
const PART_SIZE: usize = 1 << 20;
const TO_DO: Verbs = Verbs {
    create: "to create",
    change: "to change",
    put: "to put (no right to compare)",
    delete: "to delete",
};
const DONE: Verbs = Verbs { create: "created", change: "changed", put: "put", delete: "deleted" };
const ADVICE: &str = "It is safe to repeat the command, which writes the keys that are left";
