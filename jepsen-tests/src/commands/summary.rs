//! Summary of a run: one sentence, the facts, and the verdict. The JSON schema is documented in the README of this crate.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;

use jepsen_tests::chronicle::{Chronicle, WriteCounts};
use jepsen_tests::history::{Completion, History};
use jepsen_tests::runner::{Conclusion, Run};
use serde::Serialize;

use super::Exit;
use super::folder::REPORT;

/// Verdict on a run.
#[derive(Clone, Debug)]
pub(crate) enum RunVerdict {
    /// The run was checked, or could not be.
    Concluded(Conclusion),
    /// Ended by a signal, with the exit code that a shell reports for it.
    Interrupted(u8),
}

impl RunVerdict {
    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Concluded(Conclusion::Passed { .. }) => Exit::Linearizable,
            Self::Concluded(Conclusion::Failed(_)) => Exit::Violation,
            Self::Concluded(Conclusion::Void(_)) => Exit::Inconclusive,
            Self::Interrupted(code) => Exit::Interrupted(*code),
        }
    }

    /// Returns the name in the JSON schema.
    fn word(&self) -> &'static str {
        match self {
            Self::Concluded(Conclusion::Passed { .. }) => "passed",
            Self::Concluded(Conclusion::Failed(_)) => "failed",
            Self::Concluded(Conclusion::Void(_)) => "void",
            Self::Interrupted(_) => "interrupted",
        }
    }

    fn headline(&self) -> &'static str {
        match self {
            Self::Concluded(Conclusion::Passed { .. }) => {
                "PASSED: no committed write was lost, and no refused or rolled-back write took effect"
            }
            Self::Concluded(Conclusion::Failed(_)) => "FAILED: a guarantee was broken, as described above",
            Self::Concluded(Conclusion::Void(_)) => "VOID: this run proves nothing, for the reason above",
            Self::Interrupted(_) => "INTERRUPTED: the history was not checked",
        }
    }

    fn reason(&self) -> Option<String> {
        match self {
            Self::Concluded(Conclusion::Failed(why) | Conclusion::Void(why)) => Some(why.clone()),
            Self::Concluded(Conclusion::Passed { .. }) | Self::Interrupted(_) => None,
        }
    }
}

impl fmt::Display for RunVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Concluded(conclusion) => conclusion.fmt(f),
            Self::Interrupted(_) => f.write_str("interrupted by a signal: no verdict"),
        }
    }
}

/// Settings of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Setup {
    pub(crate) cluster: String,
    pub(crate) nodes: u64,
    pub(crate) clients: u64,
    pub(crate) seed: u64,
    /// Requested kinds of faults.
    pub(crate) asked: Vec<String>,
    pub(crate) time_ms: u64,
    /// Path of the history. Plan, summary, report and logs are in the same folder.
    pub(crate) history: PathBuf,
    /// Path of the nodes' data, if it was kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<PathBuf>,
    /// Command that runs the same plan again.
    pub(crate) repeat: String,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Summary {
    /// passed, failed, void or interrupted.
    verdict: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip)]
    sentence: String,
    #[serde(skip)]
    headline: &'static str,
    #[serde(flatten)]
    setup: Setup,
    operations: usize,
    ok: usize,
    fail: usize,
    /// Number of operations with unknown outcome.
    info: usize,
    writes: WriteCounts,
    #[serde(flatten)]
    run: Option<Facts>,
}

/// Results of a run that was not cut short.
#[derive(Clone, Debug, Serialize)]
struct Facts {
    /// Number of writes whose outcome was unknown at first and settled later.
    resolved: usize,
    /// Number of effective faults, by kind.
    faults: BTreeMap<String, u64>,
    /// Time from the end of the faults until a write and a read succeeded through every node.
    recovery_ms: Option<u64>,
    /// True if all nodes reached the same state at the same index.
    converged: bool,
    duration_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    chronicle: Option<Chronicle>,
}

impl Summary {
    pub(crate) fn new(setup: Setup, verdict: &RunVerdict, history: &History, run: Option<&Run>) -> Self {
        let count = |outcome| {
            history.operations.iter().filter(|operation| operation.action.result() == outcome).count()
        };
        let run = run.map(|run| Facts {
            resolved: run.unknown.0 - run.unknown.1,
            faults: run.faults.iter().map(|(kind, count)| (kind.to_string(), *count)).collect(),
            recovery_ms: run.recovery.map(|recovery| recovery.as_millis() as u64),
            converged: run.converged.is_ok(),
            duration_ms: run.duration.as_millis() as u64,
            chronicle: run.chronicle.clone(),
        });
        Self {
            verdict: verdict.word(),
            reason: verdict.reason(),
            sentence: verdict.to_string(),
            headline: verdict.headline(),
            setup,
            operations: history.operations.len(),
            ok: count(Completion::Ok(())),
            fail: count(Completion::Fail),
            info: count(Completion::Info),
            writes: WriteCounts::of(history),
            run,
        }
    }

    pub(crate) fn print(&self, output: &mut impl Write) -> io::Result<()> {
        let Self { setup, run, .. } = self;
        writeln!(output, "{}", self.sentence)?;
        if self.operations == 0 {
            // The run never started, so there is nothing to report.
            return output.flush();
        }
        write!(output, "  answers   {} ok, {} without effect, {} unknown", self.ok, self.fail, self.info)?;
        if let Some(facts) = run {
            writeln!(output, "; {} were unknown at first and resolved", facts.resolved)?;
            let faults: Vec<String> =
                facts.faults.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
            let faults = if faults.is_empty() { "none".to_owned() } else { faults.join(", ") };
            writeln!(output, "  faults    {faults} (that took effect)")?;
            if let Some(sentence) = facts.chronicle.as_ref().and_then(Chronicle::resumption) {
                writeln!(output, "  failover  {sentence}")?;
            }
            let recovery = match facts.recovery_ms {
                Some(ms) => format!("every node served again {ms} ms after healing"),
                None => "not every node served again".to_owned(),
            };
            let state =
                if facts.converged { "all reached one state" } else { "they did not reach one state" };
            writeln!(output, "  recovery  {recovery}, {state}")?;
        } else {
            writeln!(output)?;
        }
        writeln!(output, "  history   {}", setup.history.display())?;
        if let Some(data) = &setup.data {
            writeln!(output, "  data      {}", data.display())?;
        }
        writeln!(output, "  repeat    {}", setup.repeat)?;

        writeln!(output, "\n{}", self.headline)?;
        let WriteCounts { committed, mismatched, refused, rolled_back, unknown } = self.writes;
        writeln!(
            output,
            "  writes    {committed} committed, {refused} refused, {rolled_back} rolled back, {unknown} unknown; \
             {mismatched} cas found another value"
        )?;
        writeln!(output, "  report    {}", setup.history.with_file_name(REPORT).display())?;
        output.flush()
    }

    pub(crate) fn print_json(&self, output: &mut impl Write) -> io::Result<()> {
        serde_json::to_writer(&mut *output, self)?;
        writeln!(output)?;
        output.flush()
    }
}
