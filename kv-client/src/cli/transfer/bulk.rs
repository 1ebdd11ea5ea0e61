//! Changes of many keys, in as many transactions as they need, for `import`, `revert`, `cp` and `mv`.
//!
//! Each key is changed once, so the transactions can be sent at the same time. After the first one that fails, no
//! more are sent, and the [`Account`] tells the outcome for every key.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use indicatif::{HumanCount, ProgressBar, ProgressFinish, ProgressStyle};
use kv_client::api::{KvError, Operation, OperationResult, Performed, TXN_SIZE_MAX, Transaction, WriteOp};
use kv_client::{Client, CommitOutcome, Outcome, Reason, Token, terminal};
use rpc_core::runtime::Instant;
use serde::Serialize;

use super::change::{self, Change, Guard};
use crate::cli::common::context::Context;
use crate::cli::common::write::WriteResult;
use crate::cli::io::output::{json, print_while_read};
use crate::cli::keys::get::PairObject;
use crate::cli::{Exit, Format};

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
    outcome: Outcome,
    /// Keys of the other changes, which were skipped.
    conflicts: Vec<Bytes>,
}

/// Refuses `--token-file`, which holds the token of a single write.
pub(crate) fn refuse_token_file(context: &Context) -> Result<(), Exit> {
    match context.token_file {
        Some(_) => Err(Exit::Usage.because("a token file holds one token, but this command has many writes")),
        None => Ok(()),
    }
}

/// Makes the changes. `verb` labels the progress bar, and `advice` tells the user how to continue if a signal ends the command.
pub(crate) async fn apply(
    changes: &[Change],
    verb: &'static str,
    advice: &str,
    context: &Context,
) -> Account {
    let client = context.client_with_default(TIMEOUT_DEFAULT);
    let bar = progress_bar(verb, Some(changes.len()), context);
    let mut account = Account { total: changes.len(), ..Account::default() };
    let size_max = if fits_in_one(changes) { TXN_SIZE_MAX } else { PART_SIZE };
    let mut unsent = changes;
    let mut in_flight = FuturesUnordered::new();
    let mut in_flight_count = 0;
    loop {
        // The first transaction goes alone, so that a cluster that takes no writes leaves only one in doubt.
        let window = if account.committed == 0 { 1 } else { IN_FLIGHT_MAX };
        while !unsent.is_empty() && in_flight.len() < window && !account.has_failed() {
            let (part, rest) = unsent.split_at(next_part(unsent, size_max));
            in_flight.push(send(part, &client, context).map(|sent| (part.len(), sent)));
            in_flight_count += part.len();
            unsent = rest;
        }
        let mut sentence = format!("{}. {advice}", account.numbers(in_flight_count));
        for token in &account.tokens {
            sentence.push_str(&format!(" (unknown: `{}`)", context.resolve_line(token)));
        }
        context.set_unfinished(sentence);
        let Some((count, transactions)) = in_flight.next().await else { break };
        in_flight_count -= count;
        bar.inc(count as u64);
        for sent in transactions {
            account.add(sent);
        }
    }
    account.conflicts.sort();
    account
}

/// Returns the size of the next transaction among several. It has one deadline at most, since it grants one lease.
fn next_part(unsent: &[Change], size_max: usize) -> usize {
    let fitting = &unsent[..change::fitting(unsent, Guard::Together, size_max)];
    let deadline = fitting.iter().find_map(Change::deadline);
    let is_alike = |change: &&Change| change.deadline().is_none() || change.deadline() == deadline;
    fitting.iter().take_while(is_alike).count().max(1)
}

/// Returns whether [`send_together`] can make these changes.
pub(crate) fn fits_in_one(changes: &[Change]) -> bool {
    changes.len() == 1 || change::fitting(changes, Guard::Together, TXN_SIZE_MAX) == changes.len()
}

/// Makes all changes or none. Returns `None` if there are none.
pub(crate) async fn send_together(changes: &[Change], context: &Context) -> Option<Outcome> {
    if changes.is_empty() {
        return None;
    }
    let client = context.client_with_default(TIMEOUT_DEFAULT);
    // The transaction grants the lease for the latest deadline itself. A lease that we lose track of expires.
    let mut deadlines: BTreeSet<Instant> = changes.iter().filter_map(Change::deadline).collect();
    deadlines.pop_last();
    let mut granted = BTreeMap::new();
    for end in deadlines {
        let grant_ms = Some(change::ttl_ms(end, context.runtime.now()));
        match client.commit(Transaction { grant_ms, ..Transaction::default() }).await {
            CommitOutcome::Committed(Performed { lease: Some(lease), .. }) => granted.insert(end, lease),
            CommitOutcome::NotCommitted(reason) => return Some(Outcome::NotCommitted(reason)),
            // Whatever became of the lease, no key was sent.
            _ => return Some(Outcome::NotCommitted(Reason::Refused(KvError::Deadline.into()))),
        };
    }
    let outcome = send_once(changes, Guard::Together, &granted, &client, context).await.outcome;
    if matches!(outcome, Outcome::NotCommitted(_)) && !granted.is_empty() {
        let then = granted.into_values().map(|lease| Operation::Revoke { lease }).collect();
        let _ = client.commit(Transaction { then, ..Transaction::default() }).await;
    }
    Some(outcome)
}

/// Sends changes that fit in one transaction. If a condition is false, sends them again with separate guards, which takes a
/// few transactions however many conditions are false.
async fn send(part: &[Change], client: &Client, context: &Context) -> Vec<Sent> {
    let granted = BTreeMap::new();
    let whole = send_once(part, Guard::Together, &granted, client, context).await;
    if !matches!(whole.outcome, Outcome::NotCommitted(Reason::ConditionFailed { .. })) {
        return vec![whole];
    }
    if let [change] = part {
        return vec![Sent { count: 0, conflicts: vec![change.key.clone()], ..whole }];
    }

    let mut transactions = Vec::new();
    let mut unsent = part;
    while !unsent.is_empty() {
        let (first, rest) = unsent.split_at(change::fitting(unsent, Guard::Separate, TXN_SIZE_MAX));
        assert!(!first.is_empty(), "each change of a transaction fits in one of its own");
        let sent = send_once(first, Guard::Separate, &granted, client, context).await;
        unsent = if matches!(sent.outcome, Outcome::Committed { .. }) { rest } else { &[] };
        transactions.push(sent);
    }
    transactions
}

async fn send_once(
    changes: &[Change],
    guard: Guard,
    granted: &BTreeMap<Instant, u64>,
    client: &Client,
    context: &Context,
) -> Sent {
    let for_all = |outcome| Sent { count: changes.len(), outcome, conflicts: Vec::new() };
    let write = match client.begin().await {
        Ok(write) => write,
        Err(refusal) => return for_all(Outcome::NotCommitted(Reason::Refused(refusal))),
    };
    if let [change @ Change { key, value: Some(value), if_modified: None, .. }] = changes
        && change.is_too_large_for_transaction()
    {
        // With a condition, it is a compare-and-set or a rename, which has room for any value.
        return for_all(context.send(write, WriteOp::Put { key: key.clone(), value: value.clone() }).await);
    }

    let transaction = change::transaction(changes, guard, granted, context.runtime.now());
    let outcome = match transaction.grant_ms {
        // The new lease ends with the last of its keys.
        Some(_) => context.commit_bound(write, transaction).await,
        None => context.commit(write, transaction).await,
    };

    let mut conflicts = Vec::new();
    if let CommitOutcome::Committed(performed) = &outcome {
        for (change, result) in changes.iter().zip(&performed.branch.results) {
            if matches!(result, OperationResult::Nested(nested) if !nested.held) {
                conflicts.push(change.key.clone());
            }
        }
    }
    Sent { count: changes.len() - conflicts.len(), outcome: WriteResult::from(outcome).outcome, conflicts }
}

impl Account {
    /// Returns the account of `count` keys that were all in one transaction, or needed none.
    pub(crate) fn of_one_transaction(count: usize, outcome: Option<Outcome>) -> Self {
        let mut account = Self::default();
        if let Some(outcome) = outcome {
            account.total = count;
            account.add(Sent { count, outcome, conflicts: Vec::new() });
        }
        account
    }

    fn add(&mut self, sent: Sent) {
        self.conflicts.extend(sent.conflicts);
        match sent.outcome {
            _ if sent.count == 0 => {}
            Outcome::Committed { revision, .. } => {
                self.committed += sent.count;
                self.first_revision = Some(self.first_revision.map_or(revision, |first| first.min(revision)));
                self.revision = self.revision.max(Some(revision));
            }
            Outcome::NotCommitted(reason) => {
                self.failure.get_or_insert(reason);
            }
            Outcome::Unknown(token) => {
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

    /// Returns the JSON. With `has_failed_condition`, the outcome is *not committed*.
    pub(crate) fn object(&self, has_failed_condition: bool) -> AccountObject {
        let conflict = has_failed_condition.then_some("condition_failed");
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
