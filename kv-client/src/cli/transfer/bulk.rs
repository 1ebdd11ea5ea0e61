//! Changes of many keys, in as many transactions as they need, for `import` and `revert`.
//!
//! Each key is changed once, so the transactions can be sent at the same time. After the first one that fails, no
//! more are sent, and the [`Account`] tells the outcome for every key.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use indicatif::{HumanCount, ProgressBar, ProgressFinish, ProgressStyle};
use kv_client::api::{
    Attach, Condition, Expect, Operation, TXN_KEYS_MAX, TXN_SIZE_MAX, Test, Transaction, WriteOp,
};
use kv_client::{Client, Outcome, Reason, Token, terminal};
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::write::WriteResult;
use crate::cli::io::output::{json, print_while_read};
use crate::cli::keys::get::PairObject;
use crate::cli::{Exit, Format};

/// Change of one key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) key: Bytes,
    /// New value; `None` deletes the key.
    pub(crate) value: Option<Bytes>,
    /// The key keeps its lease, if it has one.
    pub(crate) keeps_lease: bool,
    /// The change is made only if the key was last written at this revision; 0 if it must not exist.
    pub(crate) if_modified: Option<u64>,
}

/// Outcomes of the changes.
#[derive(Debug, Default)]
pub(crate) struct Account {
    total: usize,
    pub(crate) committed: usize,
    /// Keys whose condition did not hold, in ascending order.
    pub(crate) conflicts: Vec<Bytes>,
    /// Number of changes that may have been applied, or may still be.
    unknown: usize,
    tokens: Vec<Token>,
    /// Lowest revision of a committed change.
    pub(crate) first_revision: Option<u64>,
    /// Highest revision of a committed change.
    pub(crate) revision: Option<u64>,
    /// Reason of the first transaction that was not committed.
    failure: Option<Reason>,
}

/// JSON of an account. The first four fields are those of any write.
#[derive(Debug, Serialize)]
pub(crate) struct AccountObject {
    outcome: &'static str,
    rev: Option<u64>,
    reason: Option<&'static str>,
    token: Option<String>,
    committed: usize,
    not_committed: usize,
    unknown: usize,
    tokens: Vec<String>,
}

/// Outcome of some changes that were sent together.
struct Sent {
    /// Number of changes that `outcome` is about.
    count: usize,
    /// `None` if all changes had conflicts.
    outcome: Option<Outcome>,
    conflicts: Vec<Bytes>,
}

/// Refuses `--token-file`, which holds the token of a single write.
pub(crate) fn refuse_token_file(context: &Context) -> Result<(), Exit> {
    match context.token_file {
        Some(_) => Err(Exit::Usage.because("a token file holds one token, but this command has many writes")),
        None => Ok(()),
    }
}

/// Makes the changes. `advice` tells the user how to continue if a signal ends the command.
pub(crate) async fn apply(changes: &[Change], advice: &str, context: &Context) -> Account {
    let client = context.client_with_default(TIMEOUT_DEFAULT);
    let bar = progress_bar("writing", Some(changes.len()), context);
    let mut account = Account { total: changes.len(), ..Account::default() };
    let size_max = if fits(changes, TXN_SIZE_MAX) == changes.len() { TXN_SIZE_MAX } else { PART_SIZE };
    let mut unsent = changes;
    let mut in_flight = FuturesUnordered::new();
    let mut in_flight_count = 0;
    loop {
        // The first transaction goes alone, so that a cluster that takes no writes leaves only one in doubt.
        let window = if account.committed == 0 { 1 } else { IN_FLIGHT_MAX };
        while !unsent.is_empty() && in_flight.len() < window && !account.has_failed() {
            let (part, rest) = unsent.split_at(fits(unsent, size_max).max(1));
            in_flight.push(send(part, &client, context));
            in_flight_count += part.len();
            unsent = rest;
        }
        let mut sentence = format!("{}. {advice}", account.numbers(in_flight_count));
        for token in &account.tokens {
            sentence.push_str(&format!(" (unknown: `{}`)", context.resolve_line(token)));
        }
        context.set_unfinished(sentence);
        let Some(sent) = in_flight.next().await else { break };
        let count = sent.count + sent.conflicts.len();
        in_flight_count -= count;
        bar.inc(count as u64);
        account.add(sent);
    }
    account.conflicts.sort();
    account
}

/// Returns how many of the first changes fit in a transaction of `size_max` bytes.
fn fits(changes: &[Change], size_max: usize) -> usize {
    let mut size = 0;
    let fitting = changes.iter().take(TXN_KEYS_MAX).take_while(|change| {
        size += change.size();
        size <= size_max
    });
    fitting.count()
}

/// Sends a transaction. A change whose condition fails is taken out, and the others are sent again.
async fn send(part: &[Change], client: &Client, context: &Context) -> Sent {
    let mut changes: Vec<_> = part.iter().collect();
    let mut conflicts = Vec::new();
    while !changes.is_empty() {
        let outcome = send_once(&changes, client, context).await;
        let conflict = match outcome {
            Outcome::NotCommitted(Reason::ConditionFailed { number, .. }) => {
                let indexes = (0..changes.len()).filter(|index| changes[*index].if_modified.is_some());
                // Conditions are numbered from 1. That of a `cas` has no number.
                (1..).zip(indexes).find(|(counted, _)| *counted == number.unwrap_or(1))
            }
            _ => None,
        };
        match conflict {
            Some((_, index)) => conflicts.push(changes.remove(index).key.clone()),
            None => return Sent { count: changes.len(), outcome: Some(outcome), conflicts },
        }
    }
    Sent { count: 0, outcome: None, conflicts }
}

async fn send_once(changes: &[&Change], client: &Client, context: &Context) -> Outcome {
    let write = match client.begin().await {
        Ok(write) => write,
        Err(refusal) => return Outcome::NotCommitted(Reason::Refused(refusal)),
    };
    if let [change @ Change { key, value: Some(value), if_modified, .. }] = changes
        && change.is_too_large_for_transaction()
    {
        let key = key.clone();
        let value = value.clone();
        let op = match *if_modified {
            None => WriteOp::Put { key, value },
            Some(0) => WriteOp::Cas { key, expect: Expect::Absent, value },
            Some(revision) => WriteOp::Cas { key, expect: Expect::Revision(revision), value },
        };
        return context.send(write, op).await;
    }
    let mut transaction = Transaction::default();
    for Change { key, value, keeps_lease, if_modified } in changes {
        if let Some(revision) = if_modified {
            transaction.when.push(Condition::equal(key.clone(), Test::Modified(*revision)));
        }
        let lease = if *keeps_lease { Attach::Keep } else { Attach::None };
        transaction.then.push(match value {
            Some(value) => Operation::put_with(key.clone(), value.clone(), lease),
            None => Operation::delete(key.clone()),
        });
    }
    WriteResult::from(context.commit(write, transaction).await).outcome
}

impl Change {
    /// Returns whether the change needs a plain put, which cannot keep a lease. A transaction has no room for the
    /// largest values together with their key.
    pub(crate) fn is_too_large_for_transaction(&self) -> bool {
        self.size() > TXN_SIZE_MAX
    }

    /// Returns the bytes that the change counts in a transaction.
    fn size(&self) -> usize {
        let condition = if self.if_modified.is_some() { self.key.len() } else { 0 };
        // A delete has both ends of a range.
        condition + self.key.len() + self.value.as_ref().map_or(self.key.len() + 1, Bytes::len)
    }
}

impl Account {
    fn add(&mut self, sent: Sent) {
        self.conflicts.extend(sent.conflicts);
        match sent.outcome {
            None => {}
            Some(Outcome::Committed { revision, .. }) => {
                self.committed += sent.count;
                self.first_revision = Some(self.first_revision.map_or(revision, |first| first.min(revision)));
                self.revision = self.revision.max(Some(revision));
            }
            Some(Outcome::NotCommitted(reason)) => {
                self.failure.get_or_insert(reason);
            }
            Some(Outcome::Unknown(token)) => {
                self.unknown += sent.count;
                self.tokens.push(token);
            }
        }
    }

    /// Returns whether a transaction was refused or has an unknown outcome.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some() || !self.tokens.is_empty()
    }

    pub(crate) fn exit(&self) -> Exit {
        match &self.failure {
            _ if !self.tokens.is_empty() => Exit::Unknown,
            Some(reason) => Exit::of_reason(reason),
            None => Exit::Done,
        }
    }

    /// Describes a failure, with the `advice` how to continue.
    pub(crate) fn failure_text(&self, advice: &str, context: &Context) -> String {
        let cause = match &self.failure {
            Some(reason) => context.explain_reason(reason),
            None => "a write was not answered in time".to_owned(),
        };
        let mut text = format!("stopped: {cause}; {}. {advice}", self.numbers(0));
        if !self.tokens.is_empty() {
            text.push_str(". The unknown writes may still be applied. To settle them:");
        }
        for token in &self.tokens {
            text.push_str(&format!("\n  {}", context.resolve_line(token)));
        }
        text
    }

    /// Returns the number of changes with each outcome, while `in_flight` of them have no answer yet.
    fn numbers(&self, in_flight: usize) -> String {
        let unknown = self.unknown + in_flight;
        format!(
            "of {}, {} committed, {} not committed, {} unknown",
            counted(self.total, "key"),
            HumanCount(self.committed as u64),
            HumanCount((self.total - self.committed - unknown) as u64),
            HumanCount(unknown as u64),
        )
    }

    /// Returns the JSON. If `is_conflict_failure`, a conflict makes the outcome *not committed*.
    pub(crate) fn object(&self, is_conflict_failure: bool) -> AccountObject {
        let conflict = (is_conflict_failure && !self.conflicts.is_empty()).then_some("condition_failed");
        let reason = self.failure.as_ref().map(Reason::code).or(conflict);
        let tokens: Vec<_> = self.tokens.iter().map(Token::to_string).collect();
        let outcome = match reason {
            _ if !tokens.is_empty() => "unknown",
            Some(_) => "not_committed",
            None => "committed",
        };
        AccountObject {
            outcome,
            rev: self.revision,
            reason,
            token: tokens.first().cloned(),
            committed: self.committed,
            not_committed: self.total - self.committed - self.unknown,
            unknown: self.unknown,
            tokens,
        }
    }
}

/// Line of a preview or a report: what happens to one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyLine<'a> {
    pub(crate) action: &'static str,
    pub(crate) key: &'a Bytes,
    /// Value that the key gets.
    pub(crate) value: Option<&'a Bytes>,
}

#[derive(Serialize)]
struct KeyObject<'a> {
    action: &'static str,
    #[serde(flatten)]
    pair: PairObject<'a>,
}

/// Prints lines to stdout. Only JSON has the exact bytes; for people, each key has one short line.
pub(crate) fn print_keys<'a>(lines: impl Iterator<Item = KeyLine<'a>>, format: Format) -> Result<(), Exit> {
    let mut text = String::new();
    for KeyLine { action, key, value } in lines {
        if format == Format::Json {
            text.push_str(&json(&KeyObject { action, pair: PairObject::new(key, value) })?);
        } else {
            text.push_str(&format!("{action}\t{}", terminal::field(key)));
            if let Some(value) = value {
                let shown = terminal::field(value);
                match shown.char_indices().nth(SHOWN_CHARACTERS_MAX) {
                    Some((end, _)) => {
                        text.push_str(&format!("\t{}.. ({} bytes)", &shown[..end], value.len()))
                    }
                    None => text.push_str(&format!("\t{shown}")),
                }
            }
        }
        text.push('\n');
        if text.len() >= PRINTED_SIZE && !print_while_read(std::mem::take(&mut text).as_bytes())? {
            return Ok(());
        }
    }
    print_while_read(text.as_bytes()).map(drop)
}

/// Returns a number with its noun, as in `1 key` and `1,000 keys`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", HumanCount(count as u64), if count == 1 { "" } else { "s" })
}

/// Returns a progress bar for `total` keys, or a counter. It is hidden unless stderr is a terminal, and disappears
/// when it is dropped.
pub(crate) fn progress_bar(verb: &'static str, total: Option<usize>, context: &Context) -> ProgressBar {
    if context.quiet || context.format == Format::Json || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let (bar, template) = match total {
        Some(total) => {
            (ProgressBar::new(total as u64), "{msg} {bar:30} {human_pos}/{human_len} keys, {eta} left")
        }
        None => (ProgressBar::no_length(), "{msg} {human_pos} keys, {elapsed}"),
    };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    bar.with_style(style).with_message(verb).with_finish(ProgressFinish::AndClear)
}

/// Time for each transaction. It is longer than that of a single write, because a stop costs more.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
/// Maximum number of transactions without an answer.
const IN_FLIGHT_MAX: usize = 8;
/// Size in bytes of each transaction, if the changes need several. Small ones do not delay other clients.
const PART_SIZE: usize = 256 * 1024;
const SHOWN_CHARACTERS_MAX: usize = 60;
/// Size in bytes at which collected lines are printed.
const PRINTED_SIZE: usize = 64 * 1024;
