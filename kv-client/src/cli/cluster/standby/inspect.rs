//! `follow check` and `follow verify`

use std::time::Duration;

use kv_client::api::{Denial, Finding, InspectRequest, KvError, NextPage, SourceConfig, SourceKind};
use kv_client::{Refusal, terminal};
use serde::Serialize;

use super::source::SourceArgs;
use super::{Failed, Nodes};
use crate::cli::common::context::Context;
use crate::cli::io::output::{note, print_json, print_line};
use crate::cli::{Exit, Format};

/// Result of all pages.
#[derive(Default)]
struct Report {
    totals: NextPage,
    /// The first findings.
    findings: Vec<Finding>,
    problem_count: u64,
    warning_count: u64,
}

pub(super) async fn check(nodes: &mut Nodes<'_>, source: SourceArgs) -> Result<(), Exit> {
    let report = inspect(nodes, Some(&source.read()?)).await?;
    report.print(nodes.context, &report.fit())
}

/// Fails unless a source fits. Warnings go to stderr.
pub(super) async fn require_fit(nodes: &mut Nodes<'_>, source: &SourceConfig) -> Result<(), Exit> {
    let report = inspect(nodes, Some(source)).await?;
    if report.problem_count > 0 {
        return report.print(nodes.context, &format!("{}; nothing was changed", report.fit()));
    }
    for line in report.lines() {
        note(line);
    }
    Ok(())
}

pub(super) async fn verify(nodes: &mut Nodes<'_>) -> Result<(), Exit> {
    let report = inspect(nodes, None).await?;
    let NextPage { revision, key_count, .. } = report.totals;
    let verdict = match report.problem_count {
        0 => format!("equal: all keys ({key_count}) are those of the source at revision {revision}"),
        count => format!(
            "different: keys that differ at revision {revision}: {count}. `follow start --replace` copies again"
        ),
    };
    report.print(nodes.context, &verdict)
}

/// Checks `source`, or compares the cluster with its own.
async fn inspect(nodes: &mut Nodes<'_>, source: Option<&SourceConfig>) -> Result<Report, Exit> {
    let mut report = Report::default();
    let mut next = None;
    let mut restart_count = 0;
    loop {
        let request = InspectRequest { source: source.cloned(), next: next.take() };
        let page = match nodes.ask(PAGE_TIMEOUT, |node| node.follow_inspect(request.clone())).await {
            Ok(page) => page,
            Err(Failed { refusal: Refusal::Node(KvError::Compacted { .. }), .. })
                if restart_count < RESTARTS_MAX =>
            {
                restart_count += 1;
                report = Report::default();
                // The node may lag behind its cluster.
                nodes.move_on();
                continue;
            }
            Err(Failed { refusal, .. }) => return Err(failed(nodes.context, source, &refusal)),
        };
        for finding in page.findings {
            report.add(finding);
        }
        if page.is_last {
            return Ok(Report { totals: page.next, ..report });
        }
        next = Some(page.next);
    }
}

fn failed(context: &Context, source: Option<&SourceConfig>, refusal: &Refusal) -> Exit {
    let what = if source.is_some() { "the source cannot be checked" } else { "the keys cannot be compared" };
    match refusal {
        Refusal::Node(KvError::Compacted { .. }) => {
            let message = format!("{what}: the revision is compacted before all keys are read");
            context.fail(Exit::NotApplied, refusal.code(), message)
        }
        // A node with another key does not answer at all.
        Refusal::Node(error @ KvError::Denied { reason })
            if Denial::of(error) == Some(Denial::SilentSource)
                && source.is_some_and(|it| it.kind == SourceKind::Cluster) =>
        {
            let message = format!(
                "{what}: {reason}. For etcd, write http:// or https:// before its addresses. For a cluster with another key than this one, pass --source-key-file"
            );
            context.fail(Exit::Denied, refusal.code(), message)
        }
        refusal => context.refused(what, refusal),
    }
}

impl Report {
    fn add(&mut self, finding: Finding) {
        let count = if finding.is_warning { &mut self.warning_count } else { &mut self.problem_count };
        *count += 1;
        if *count <= LISTED_MAX {
            self.findings.push(finding);
        }
    }

    /// Returns the verdict of a check.
    fn fit(&self) -> String {
        let NextPage { revision, key_count, keys_size, values_size, .. } = self.totals;
        let mib = (keys_size + values_size) as f64 / f64::from(1 << 20);
        let verdict = if self.problem_count == 0 { "fits" } else { "does not fit" };
        format!("the source {verdict} (keys: {key_count}, {mib:.1} MiB, revision {revision})")
    }

    fn lines(&self) -> Vec<String> {
        let line = |finding: &Finding| {
            let kind = if finding.is_warning { "warning: " } else { "" };
            let name = if finding.name.is_empty() {
                String::new()
            } else {
                format!("{}: ", terminal::field(&finding.name))
            };
            format!("{kind}{name}{}", finding.problem)
        };
        let mut lines: Vec<_> = self.findings.iter().map(line).collect();
        let unlisted = self.problem_count + self.warning_count - self.findings.len() as u64;
        lines.extend((unlisted > 0).then(|| format!("and {unlisted} more")));
        lines
    }

    /// Prints the findings and the verdict. Fails if there is a problem.
    fn print(&self, context: &Context, verdict: &str) -> Result<(), Exit> {
        match context.format {
            Format::Json => print_json(&ReportObject::new(self))?,
            Format::Simple => print_line(&[self.lines(), vec![verdict.to_owned()]].concat().join("\n"))?,
        }
        if self.problem_count > 0 { Err(Exit::ConditionFailed) } else { Ok(()) }
    }
}

/// JSON of a check or a comparison.
#[derive(Serialize)]
struct ReportObject<'a> {
    rev: u64,
    keys: u64,
    problems: u64,
    warnings: u64,
    findings: Vec<FindingObject<'a>>,
}

#[derive(Serialize)]
struct FindingObject<'a> {
    name: String,
    problem: &'a str,
    warning: bool,
}

impl<'a> ReportObject<'a> {
    fn new(report: &'a Report) -> Self {
        let finding = |finding: &'a Finding| FindingObject {
            name: String::from_utf8_lossy(&finding.name).into_owned(),
            problem: &finding.problem,
            warning: finding.is_warning,
        };
        Self {
            rev: report.totals.revision,
            keys: report.totals.key_count,
            problems: report.problem_count,
            warnings: report.warning_count,
            findings: report.findings.iter().map(finding).collect(),
        }
    }
}

/// Time that a node has for a page. The first one may need a snapshot of etcd.
const PAGE_TIMEOUT: Duration = Duration::from_secs(600);
/// Number of times that an inspection begins again after a compaction.
const RESTARTS_MAX: u32 = 2;
/// Maximum number of problems that are listed, and of warnings.
const LISTED_MAX: u64 = 100;
