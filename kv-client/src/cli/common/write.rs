//! Common part of the commands that write: each token is saved before its write is sent, and the outcome is
//! printed.

use std::io;

use bytes::Bytes;
use kv_client::api::{Increments, KvError, Performed, Transaction, WriteOp};
use kv_client::json::WriteObject;
use kv_client::{Client, CommitOutcome, Counted, Outcome, Reason, WriteError};
use serde::Serialize;

use super::context::{Context, Followed};
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::io::token_file::TokenFile;
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::{Exit, Format};

/// Content of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Put, delete or compare-and-set of one key.
    Op(WriteOp),
    Transaction(Transaction),
    /// Transaction whose new lease belongs to its key.
    Bound(Transaction),
    /// Transaction, which may be empty, with increments.
    Increment(Transaction, Increments),
}

/// Outcome of a write, with the results of a transaction that was committed.
#[derive(Clone, Debug)]
pub(crate) struct WriteResult {
    pub(crate) outcome: Outcome,
    pub(crate) performed: Option<Performed>,
    /// Keys that were incremented, with their new values.
    pub(crate) incremented: Vec<(Bytes, i64)>,
    /// Description of the failed condition, if it is the bound of an increment.
    failed_bound: Option<String>,
}

/// JSON of a write that granted a lease.
#[derive(Debug, Serialize)]
struct LeasedObject {
    #[serde(flatten)]
    write: WriteObject,
    lease: LeaseId,
}

impl WriteResult {
    /// Returns the result as a cas reports it, for a transaction that has only one condition.
    pub(crate) fn without_number(self) -> Self {
        let outcome = match self.outcome {
            Outcome::NotCommitted(reason) => Outcome::NotCommitted(reason.without_number()),
            other => other,
        };
        Self { outcome, ..self }
    }

    /// As [`WriteResult::tell`], with the id of the new lease if the write has granted one.
    pub(crate) fn tell_with_lease(&self, trace: Option<u128>, context: &Context) -> Exit {
        let Some(lease) = self.performed.as_ref().and_then(|performed| performed.lease).map(LeaseId) else {
            return self.tell(trace, context);
        };
        let write = object(&self.outcome, context).traced(trace);
        let sentence = format!("{}; lease {lease}", sentence(&self.outcome, context));
        tell_as(&self.outcome, &LeasedObject { write, lease }, &sentence, context)
    }

    /// Prints the outcome without any results, and returns its exit code.
    pub(crate) fn tell(&self, trace: Option<u128>, context: &Context) -> Exit {
        let Some(reason) = &self.failed_bound else { return tell(&self.outcome, trace, context) };
        let object = WriteObject::new(&self.outcome).saying(reason.clone()).traced(trace);
        tell_as(&self.outcome, &object, &format!("not committed: {reason}"), context)
    }
}

/// Reads the request and executes it. Returns its outcome and the id of its trace.
pub(crate) async fn execute<R: Into<Request>>(
    read: impl FnOnce() -> Result<R, Exit>,
    trace: TraceFlag,
    context: &Context,
) -> Result<(WriteResult, Option<u128>), Exit> {
    let mut writer = Writer::new(context)?;
    let request = read()?.into();
    writer.follow(trace);
    let ended = writer.send(request).await?;
    Ok((ended, writer.trace))
}

/// Sender of the writes of one command.
pub(crate) struct Writer<'a> {
    context: &'a Context,
    client: Client,
    trace: Option<u128>,
    token_file: Option<TokenFile>,
}

impl<'a> Writer<'a> {
    /// Takes over the token file. This must come before anything else that can fail: from here on, the file
    /// must not name an older write.
    pub(crate) fn new(context: &'a Context) -> Result<Self, Exit> {
        let taken = context.token_file.as_deref().map(TokenFile::take_over).transpose();
        let taken = taken.map_err(|error| cannot_save(context, &error))?;
        let token_file = taken.map(|(file, previous)| {
            context.keep_session(previous);
            file
        });
        Ok(Self { context, client: context.client.clone(), trace: None, token_file })
    }

    /// Traces the writes if `flag` requests it.
    fn follow(&mut self, flag: TraceFlag) {
        let Followed { client, trace } = self.context.followed(flag);
        (self.client, self.trace) = (client, trace);
    }

    /// Saves the token of a new write, and sends the write.
    ///
    /// # Errors
    /// Fails if the token cannot be saved. Nothing was sent then.
    pub(crate) async fn send(&mut self, request: Request) -> Result<WriteResult, Exit> {
        if let Err(error) = request.check() {
            return Ok(Outcome::NotCommitted(Reason::Refused(error.into())).into());
        }
        let write = match self.client.begin().await {
            Ok(write) => write,
            Err(refusal) => return Ok(Outcome::NotCommitted(Reason::Refused(refusal)).into()),
        };
        if let Some(file) = &mut self.token_file {
            let saved = file.save(&write.token(), self.context.runtime.random_u64());
            saved.map_err(|error| cannot_save(self.context, &error))?;
        }
        let ended: WriteResult = match request {
            Request::Op(op) => self.context.send(write, op).await.into(),
            Request::Transaction(transaction) => self.context.commit(write, transaction).await.into(),
            Request::Bound(transaction) => self.context.commit_bound(write, transaction).await.into(),
            Request::Increment(transaction, increments) => {
                let token = write.name();
                let condition_count = transaction.when.len();
                let sent = write.commit(transaction.clone()).with_increments(increments.clone());
                match self.context.doubting(token, sent).await {
                    Ok(Counted { performed, values, .. }) => {
                        self.context.record_overwrites(&transaction, &performed);
                        WriteResult {
                            incremented: increments.0.into_iter().map(|it| it.key).zip(values).collect(),
                            ..CommitOutcome::Committed(performed).into()
                        }
                    }
                    Err(WriteError::NotCommitted(
                        reason @ Reason::ConditionFailed { number: Some(number), .. },
                    )) => WriteResult {
                        failed_bound: increments.explain_failure(number, condition_count),
                        ..Outcome::NotCommitted(reason).into()
                    },
                    Err(error) => Outcome::from(error).into(),
                }
            }
        };
        if let Some(file) = &mut self.token_file
            && !matches!(ended.outcome, Outcome::Unknown(_))
        {
            file.mark_received();
        }
        Ok(ended)
    }
}

fn cannot_save(context: &Context, error: &io::Error) -> Exit {
    let path = context.token_file.as_deref().unwrap_or_else(|| "".as_ref()).display();
    Exit::Failure.because(format_args!("nothing was sent: cannot save the token in `{path}`: {error}"))
}

impl Request {
    /// Returns the request for a transaction that puts one key. If it grants a lease, that belongs to the key.
    pub(crate) fn of_one_key(transaction: Transaction) -> Self {
        if transaction.grant_ms.is_some() { Self::Bound(transaction) } else { Self::Transaction(transaction) }
    }

    fn check(&self) -> Result<(), KvError> {
        match self {
            Self::Op(op) => op.check(),
            Self::Transaction(transaction) | Self::Bound(transaction) => transaction.check(),
            Self::Increment(transaction, increments) => {
                increments.check(transaction, None)?;
                increments.spelled_out(transaction).check()
            }
        }
    }
}

impl From<WriteOp> for Request {
    fn from(op: WriteOp) -> Self {
        Self::Op(op)
    }
}

impl From<Transaction> for Request {
    fn from(transaction: Transaction) -> Self {
        Self::Transaction(transaction)
    }
}

impl From<Outcome> for WriteResult {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, performed: None, incremented: Vec::new(), failed_bound: None }
    }
}

impl From<CommitOutcome> for WriteResult {
    fn from(outcome: CommitOutcome) -> Self {
        match outcome {
            CommitOutcome::Committed(performed) => {
                let (revision, existed) = (performed.revision, performed.branch.existed());
                Self { performed: Some(performed), ..Outcome::Committed { revision, existed }.into() }
            }
            CommitOutcome::NotCommitted(reason) => Outcome::NotCommitted(reason).into(),
            CommitOutcome::Unknown(token) => Outcome::Unknown(token).into(),
        }
    }
}

/// Prints an outcome, and returns its exit code.
pub(crate) fn tell(outcome: &Outcome, trace: Option<u128>, context: &Context) -> Exit {
    tell_as(outcome, &object(outcome, context).traced(trace), &sentence(outcome, context), context)
}

/// Prints an outcome as `object` in JSON, or else as `sentence`. Returns its exit code. An output error does
/// not change the exit code, since the outcome is known.
pub(crate) fn tell_as(outcome: &Outcome, object: &impl Serialize, sentence: &str, context: &Context) -> Exit {
    let exit = exit_of(outcome);
    let printed = match (context.format, outcome) {
        (Format::Json, _) => print_json(object),
        (Format::Simple, Outcome::Committed { .. }) if context.quiet => Ok(()),
        (Format::Simple, Outcome::Committed { .. }) => print_line(sentence),
        (Format::Simple, _) => return exit.because(sentence),
    };
    if printed.is_err() {
        exit.because(sentence);
    }
    exit
}

/// Returns the JSON of an outcome.
pub(crate) fn object(outcome: &Outcome, context: &Context) -> WriteObject {
    match outcome {
        Outcome::NotCommitted(Reason::Refused(refusal)) => {
            WriteObject::new(outcome).saying(context.explain_in(Format::Json, refusal))
        }
        _ => WriteObject::new(outcome),
    }
}

/// Returns an outcome in words.
pub(crate) fn sentence(outcome: &Outcome, context: &Context) -> String {
    match outcome {
        Outcome::Committed { revision, existed } => {
            let before = if *existed { "" } else { " (nothing was there before)" };
            format!("committed at revision {revision}{before}")
        }
        Outcome::NotCommitted(reason) => format!("not committed: {}", context.explain_reason(reason)),
        Outcome::Unknown(token) => format!(
            "outcome unknown: the write may have been applied, or may still be. To settle it:\n  {}",
            context.resolve_line(token)
        ),
    }
}

/// Returns the exit code of a write with this outcome.
pub(crate) fn exit_of(outcome: &Outcome) -> Exit {
    match outcome {
        Outcome::Committed { .. } => Exit::Done,
        Outcome::NotCommitted(reason) => Exit::of_reason(reason),
        Outcome::Unknown(_) => Exit::Unknown,
    }
}
