//! Folder of a run: plan, history, summary and report.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use jepsen_tests::history::{History, HistoryWriter};
use jepsen_tests::plan::Plan;
use jepsen_tests::report::{self, Facts};
use serde::Serialize;
use tempfile::TempDir;

pub(crate) struct Folder {
    path: PathBuf,
}

impl Folder {
    /// Creates the folder, or uses an existing one.
    pub(crate) fn new(path: &Path) -> anyhow::Result<Self> {
        let made = fs::create_dir_all(path).and_then(|()| path.canonicalize());
        let path = made.with_context(|| format!("cannot write into the folder {}", path.display()))?;
        Ok(Self { path })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the history.
    pub(crate) fn history(&self) -> PathBuf {
        self.path.join(HISTORY)
    }

    /// Creates a temporary folder for the nodes' data. Dropping the value removes it.
    pub(crate) fn data(&self) -> anyhow::Result<TempDir> {
        let made = tempfile::Builder::new().prefix("data-").tempdir_in(&self.path);
        made.with_context(|| self.unwritable("data"))
    }

    pub(crate) fn write_plan(&self, plan: &Plan) -> anyhow::Result<()> {
        self.write("plan.json", plan)
    }

    pub(crate) fn write_summary(&self, summary: &impl Serialize) -> anyhow::Result<()> {
        self.write(SUMMARY, summary)
    }

    /// Writes the report. It uses the summary, which must be written first.
    pub(crate) fn write_report(&self, history: &History) -> anyhow::Result<()> {
        self.write_page(&self.read_facts()?, history)
    }

    pub(crate) fn read_facts(&self) -> anyhow::Result<Facts> {
        let path = self.path.join(SUMMARY);
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let summary = serde_json::from_slice(&text)
            .with_context(|| format!("{} is no summary of a run", path.display()))?;
        Ok(Facts::of_summary(&summary))
    }

    pub(crate) fn write_page(&self, facts: &Facts, history: &History) -> anyhow::Result<()> {
        let html = report::html(facts, history);
        fs::write(self.path.join(REPORT), html).with_context(|| self.unwritable(REPORT))
    }

    pub(crate) fn write_history(&self, history: &History) -> anyhow::Result<()> {
        let write = || -> io::Result<()> {
            let file = File::create(self.history())?;
            let mut writer = HistoryWriter::new(BufWriter::new(file));
            for nemesis in &history.nemeses {
                writer.nemesis(nemesis)?;
            }
            for operation in &history.operations {
                writer.operation(operation)?;
            }
            writer.finish().map(|_| ())
        };
        write().with_context(|| self.unwritable(HISTORY))
    }

    fn write(&self, name: &str, value: &impl Serialize) -> anyhow::Result<()> {
        let json = serde_json::to_string_pretty(value).map_err(io::Error::from);
        let written = json.and_then(|json| fs::write(self.path.join(name), json + "\n"));
        written.with_context(|| self.unwritable(name))
    }

    fn unwritable(&self, name: &str) -> String {
        format!("cannot write {}", self.path.join(name).display())
    }
}

/// Report for people.
pub(crate) const REPORT: &str = "report.html";
const SUMMARY: &str = "summary.json";
/// History for the checkers.
const HISTORY: &str = "history.jsonl";
