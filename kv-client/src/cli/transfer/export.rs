//! `export [PREFIX]`

use std::ffi::OsString;
use std::fmt;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use indicatif::ProgressBar;
use kv_client::Refusal;
use kv_client::api::{At, Consistency, Item, KeyRange, KvError, PAGE_KEYS_MAX, ReadRequest, Wanted};
use serde::Serialize;

use super::bulk::{self, counted};
use super::formats::{self, FileFormat, LineWriter, Pair, folder, quoted};
use super::leased::{self, Leased};
use crate::cli::common::context::Context;
use crate::cli::io::input;
use crate::cli::io::marks::FAILURE_MARK;
use crate::cli::io::output::{json, note, print_line, print_while_read};
use crate::cli::io::staged::{Kind, Staged};
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// Write keys and values to a file or directory: JSON, YAML, TOML, .properties, .env, CSV, or as Consul and etcd do
///
/// All keys are of one revision. `import` reads exactly the same keys and values back; a format that cannot hold one
/// of them is refused. If there are no keys, nothing is written and the exit code is 3. An export marks its start and its
/// end, so `import` refuses one that was cut off.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Only keys that begin with PREFIX; all keys if omitted
    prefix: Option<OsString>,
    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix")]
    prefix_flag: Option<OsString>,
    /// File to write, or a directory if it ends with `/`. It appears only when it is complete [default: stdout]
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Format to write [default: from the name of the file, else jsonl]
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Write the keys without PREFIX
    #[arg(long)]
    strip_prefix: bool,
    /// Write environment variables: db/host becomes DB_HOST. A shell loads them with `set -a; . FILE; set +a`
    #[arg(long)]
    env_names: bool,
    /// Replace the file if it exists. It keeps its owner, group and mode
    #[arg(long, requires = "file")]
    force: bool,
    /// Export the state at this revision, which is kept for a while
    #[arg(long, value_name = "REVISION", value_parser = input::number(0..=u64::MAX))]
    rev: Option<u64>,
    /// Treatment of keys that have a lease [default: jsonl and etcd mark them, other formats are refused]
    #[arg(long, value_enum)]
    leased: Option<Leased>,
}

/// JSON of the result.
#[derive(Debug, Serialize)]
struct Exported {
    file: String,
    format: String,
    rev: u64,
    keys: usize,
    /// Keys with a lease that were left out.
    skipped: usize,
    /// Keys that are marked with their lease.
    leased: usize,
}

/// Reason why the export is not complete.
enum Failed {
    /// The options contradict each other.
    Usage(&'static str),
    /// The format cannot hold a key or a value.
    Lossy(String),
    /// There is no key to export.
    Empty {
        skipped: usize,
    },
    File(String),
    Read(Refusal),
    /// Stdout failed, which was reported, or its reader needs no more.
    Stdout(Exit),
}

impl Export {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let (exit, code, why) = match self.export(context).await {
            Ok(exported) => return self.report(&exported, context),
            Err(Failed::Stdout(exit)) => return exit,
            Err(Failed::Usage(why)) => return Exit::Usage.because(why),
            Err(Failed::Lossy(why)) => (Exit::Usage, "lossy", why),
            Err(Failed::Empty { skipped }) => {
                (Exit::NotFound, "not_found", self.explain_empty(skipped, context))
            }
            Err(Failed::File(why)) => (Exit::Failure, "file", why),
            Err(Failed::Read(Refusal::Node(KvError::Compacted { after }))) => {
                let why = format!("the revision is no longer kept, the oldest one is {after}");
                (Exit::NotApplied, "compacted", why)
            }
            Err(Failed::Read(refusal)) => {
                (Exit::of_refusal(&refusal), refusal.code(), context.explain(&refusal))
            }
        };
        match self.path() {
            Some(_) => context.fail(exit, code, format!("not exported: {why}")),
            // The reader of stdout expects keys, not an error in JSON.
            None if exit == Exit::NotFound => exit.because(format_args!("not exported: {why}")),
            None => exit.because(format_args!("the export is not complete: {why}")),
        }
    }

    async fn export(&self, context: &Context) -> Result<Exported, Failed> {
        let format = self.file_format();
        if self.env_names && format != FileFormat::Env {
            return Err(Failed::Usage("--env-names is for the format env only"));
        }
        if self.strip_prefix && self.prefix().is_empty() {
            return Err(Failed::Usage("--strip-prefix needs a prefix that is not empty"));
        }
        let target = self.create_target(format, context)?;
        let unfinished = if target.is_some() { "no file was written" } else { "the export is not complete" };
        context.set_unfinished(unfinished.to_owned());
        let name = self.path().map_or_else(|| "stdout".to_owned(), |path| path.display().to_string());
        let mut exported =
            Exported { file: name, format: format.to_string(), rev: 0, keys: 0, skipped: 0, leased: 0 };

        let is_shown = target.is_some() || !io::stdout().is_terminal();
        let bar = if is_shown { bulk::progress_bar("reading", None, context) } else { ProgressBar::hidden() };
        let mut pairs = Vec::new();
        let mut lines = LineWriter::default();
        let mut next = Some(ReadRequest {
            keys: KeyRange::of_prefix(self.prefix()),
            at: self.rev.map(|revision| At { cluster: None, revision }),
            limit: PAGE_KEYS_MAX,
            what: Wanted::Values,
            consistency: Consistency::Linearizable,
        });
        while let Some(request) = next {
            let mut page = context.client.read(request.clone()).await.map_err(Failed::Read)?;
            next = request.next(&page);
            exported.rev = page.revision;
            bar.inc(page.count);
            if self.leased.is_some() || !format.has_leases() {
                let is_left_out = |item: &mut Item| leased::is_left_out(&item.key, item.lease, self.leased);
                exported.skipped += page.items.extract_if(.., is_left_out).count();
            }
            let mut read = self.pairs(page.items, format)?;
            exported.leased += read.iter().filter(|pair| pair.lease.is_some()).count();
            exported.keys += read.len();
            // JSON lines hold any key, so they need not wait until all keys are known.
            if format == FileFormat::Jsonl {
                self.write(&lines.push(&read).map_err(|error| lossy(format, &error))?, target.as_ref())?;
            } else {
                pairs.append(&mut read);
            }
        }
        drop(bar);

        // A mistake in the prefix must not replace a backup, or pass for one.
        if exported.keys == 0 {
            return Err(Failed::Empty { skipped: exported.skipped });
        }
        if let Some(question) = leased::question(&pairs).filter(|_| !format.has_leases()) {
            return Err(Failed::Lossy(question));
        }
        match &target {
            Some(target) if format == FileFormat::Folder => {
                self.write_folder(&pairs, target, context).await?
            }
            _ if format == FileFormat::Jsonl => {
                self.write(&lines.finish().map_err(|error| lossy(format, &error))?, target.as_ref())?
            }
            _ => self.write(&self.encode(format, &pairs, exported.rev)?, target.as_ref())?,
        }
        if let Some(target) = target {
            target.publish().map_err(|error| self.file_error(format_args!("{error:#}")))?;
        }
        Ok(exported)
    }

    fn create_target(&self, format: FileFormat, context: &Context) -> Result<Option<Staged>, Failed> {
        let kind = match format {
            FileFormat::Folder if self.force => {
                return Err(Failed::Usage("--force does not replace a directory"));
            }
            FileFormat::Folder => Kind::Folder,
            _ if self.force => Kind::AnyFile,
            _ => Kind::NewFile,
        };
        // Values can be secrets.
        let mode = if kind == Kind::Folder { 0o700 } else { 0o600 };
        match self.path() {
            None if kind == Kind::Folder => Err(Failed::Usage("name the directory with --file")),
            None => Ok(None),
            Some(path) => match Staged::create(path, kind, mode, context.runtime.random_u64()) {
                Ok(target) => Ok(Some(target)),
                Err(error) => Err(self.file_error(format_args!("{error:#}"))),
            },
        }
    }

    fn pairs(&self, items: Vec<Item>, format: FileFormat) -> Result<Vec<Pair>, Failed> {
        let stripped_size = if self.strip_prefix { self.prefix().len() } else { 0 };
        let mut pairs = Vec::with_capacity(items.len());
        for Item { key, value, lease, .. } in items {
            let value = value.unwrap_or_default();
            // Consul keeps a folder as a key without a value. That of the prefix itself is left without a name, which only
            // JSON lines can hold, and `import --prefix` names it again.
            let is_folder = key.ends_with(b"/") && value.is_empty();
            let is_nameless = key.len() <= stripped_size;
            let has_no_folders = self.env_names || (self.strip_prefix && format == FileFormat::Folder);
            if is_folder && (has_no_folders || (is_nameless && format != FileFormat::Jsonl)) {
                continue;
            }
            if is_nameless && !is_folder {
                return Err(Failed::Lossy(format!(
                    "--strip-prefix leaves nothing of the key {}",
                    quoted(key)
                )));
            }
            let lease = lease.filter(|_| self.leased != Some(Leased::Permanent));
            pairs.push(Pair { key: key.slice(stripped_size..), value, lease, line: 0 });
        }
        Ok(pairs)
    }

    /// Writes to the file, or else to stdout.
    fn write(&self, bytes: &[u8], target: Option<&Staged>) -> Result<(), Failed> {
        if let Some(target) = target {
            return target.file().write_all(bytes).map_err(|error| self.file_error(error));
        }
        let is_read = print_while_read(bytes).map_err(Failed::Stdout)?;
        if is_read { Ok(()) } else { Err(Failed::Stdout(Exit::Done)) }
    }

    fn encode(&self, format: FileFormat, pairs: &[Pair], revision: u64) -> Result<Vec<u8>, Failed> {
        if self.env_names {
            return formats::write_variables(pairs).map_err(|error| Failed::Lossy(format!("{error:#}")));
        }
        formats::write(format, pairs, revision).map_err(|error| lossy(format, &error))
    }

    async fn write_folder(&self, pairs: &[Pair], target: &Staged, context: &Context) -> Result<(), Failed> {
        folder::check(pairs).map_err(|error| lossy(FileFormat::Folder, &error))?;
        let bar = bulk::progress_bar("writing", Some(pairs.len()), context);
        let mut files = folder::Files::new(target.folder());
        for part in pairs.chunks(FILES_PER_TURN) {
            for pair in part {
                files
                    .write(pair)
                    .map_err(|error| self.file_error(format_args!("{}: {error}", quoted(&pair.key))))?;
            }
            bar.inc(part.len() as u64);
            // A signal ends the command only while it waits.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Prints the result: to stderr if the keys went to stdout.
    fn report(&self, exported: &Exported, context: &Context) -> Exit {
        let Exported { file, format, rev, keys, skipped, leased } = exported;
        let mut line = format!("{file}: {} ({format}) at revision {rev}", counted(*keys, "key"));
        if *skipped > 0 {
            line.push_str(&format!("; left out {} with a lease", counted(*skipped, "key")));
        }
        if *leased > 0 {
            line.push_str(&format!("; {} with a lease", counted(*leased, "key")));
        }
        let printed = match (context.format, self.path()) {
            (Format::Json, Some(_)) => json(exported).and_then(|object| print_line(&object)),
            (Format::Json, None) => json(exported).map(|object| drop(writeln!(io::stderr(), "{object}"))),
            (Format::Simple, _) if context.quiet => Ok(()),
            (Format::Simple, Some(_)) => print_line(&line),
            (Format::Simple, None) => return Exit::Done.because(line),
        };
        if printed.is_err() {
            note(line);
        }
        Exit::Done
    }

    /// Returns the reason why there is no key to export.
    fn explain_empty(&self, skipped: usize, context: &Context) -> String {
        let prefix = self.prefix();
        if skipped > 0 {
            return "all keys have a lease, and are left out".to_owned();
        }
        if prefix.is_empty() {
            return "the store has no keys".to_owned();
        }
        if context.format == Format::Simple && !context.quiet {
            patterns::tell_literal(&prefix, "export");
        }
        let advice = if self.path().is_none() { " (--file names the file to write)" } else { "" };
        format!("no key begins with {}{advice}", quoted(prefix))
    }

    fn file_format(&self) -> FileFormat {
        let named = self.path().and_then(|path| {
            let is_folder = path.as_os_str().as_bytes().ends_with(b"/") || path.is_dir();
            if is_folder { Some(FileFormat::Folder) } else { FileFormat::of_name(path) }
        });
        let implied = if self.env_names { Some(FileFormat::Env) } else { named };
        self.format.or(implied).unwrap_or(FileFormat::Jsonl)
    }

    fn prefix(&self) -> Bytes {
        self.prefix.clone().or_else(|| self.prefix_flag.clone()).map(input::bytes).unwrap_or_default()
    }

    /// Returns whether the keys go to stdout.
    pub(crate) fn is_to_stdout(&self) -> bool {
        self.path().is_none()
    }

    /// Returns the file or folder; `None` for stdout.
    fn path(&self) -> Option<&Path> {
        self.file.as_deref().filter(|path| path.as_os_str() != "-")
    }

    fn file_error(&self, error: impl fmt::Display) -> Failed {
        Failed::File(format!("{}: {error}", self.path().unwrap_or_else(|| Path::new("-")).display()))
    }
}

/// Marks the output if the export has failed, because the next program of a pipe never learns the exit code.
pub(crate) fn mark_failure(exit: Exit) {
    // Without keys, no part of the output is missing.
    let is_incomplete = !matches!(exit, Exit::Done | Exit::NotFound);
    if is_incomplete && !io::stdout().is_terminal() {
        // The failure may be that stdout takes nothing.
        let _ = io::stdout().write_all(FAILURE_MARK.as_bytes());
    }
}

fn lossy(format: FileFormat, error: &anyhow::Error) -> Failed {
    Failed::Lossy(format!(
        "{format} cannot hold these keys: {error:#}. `--format jsonl` holds any key and value"
    ))
}

/// Number of files that are written between two checks for a signal.
const FILES_PER_TURN: usize = 256;
