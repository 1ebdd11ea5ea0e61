//! Report of one run as an HTML page: the verdict, the faults over time, and the operations of the clients.
//! It is a single file without scripts, fonts or other external resources.
//!
//! It depends only on the files of a run (history, plan, summary), so it can be built again from a folder.

mod axis;
mod chart;
mod nodes;
mod page;
mod svg;
mod timeline;

use serde::Deserialize as _;
use serde_json::Value;

use crate::checker::{self, HistoryVerdict, effects};
use crate::chronicle::Chronicle;
use crate::history::History;

/// Facts about a run that are not in its history.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// passed, failed, void or interrupted.
    pub verdict: String,
    /// Verdict in one sentence, followed by the details of a failure.
    pub sentence: String,
    /// Names and values of the settings, such as the number of nodes and clients.
    pub setup: Vec<(String, String)>,
    /// Number of effective faults, by kind.
    pub faults: Vec<(String, u64)>,
    /// Kinds of faults that were requested or planned but had no effect.
    pub absent: Vec<String>,
    /// Command that repeats the run.
    pub repeat: String,
    /// Number of operations that the verdict is about.
    pub operations: Option<u64>,
    /// States of the nodes and effects of the faults.
    pub chronicle: Chronicle,
}

impl Facts {
    /// Reads the summary of a run (the README of this crate). Missing fields stay empty.
    pub fn of_summary(summary: &Value) -> Self {
        let text = |name: &str| summary[name].as_str().unwrap_or_default().to_owned();
        let verdict = text("verdict");
        let sentence = match verdict.as_str() {
            "passed" => format!("linearizable: {} operations, two checkers agree", summary["operations"]),
            "failed" => format!("FAILED: {}", text("reason")),
            "void" => format!("void, this run proves nothing: {}", text("reason")),
            _ => "interrupted by a signal: no verdict".to_owned(),
        };
        let faults: Vec<(String, u64)> = summary["faults"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(kind, count)| (kind.clone(), count.as_u64().unwrap_or_default()))
            .collect();
        let asked = summary["asked"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let absent = asked.filter(|asked| !faults.iter().any(|(kind, _)| kind == asked));
        let absent = absent.map(str::to_owned).collect();
        let mut setup = Vec::new();
        for (name, label) in SETUP {
            match &summary[name] {
                Value::Null => {}
                Value::String(value) => setup.push((label.to_owned(), value.clone())),
                value => setup.push((label.to_owned(), value.to_string())),
            }
        }
        let operations = summary["operations"].as_u64();
        let chronicle = Chronicle::deserialize(&summary["chronicle"]).unwrap_or_default();
        Self { verdict, sentence, setup, faults, absent, repeat: text("repeat"), operations, chronicle }
    }

    /// Replaces the verdict *passed* unless `history` earns it, and returns whether it did. The history in a folder may
    /// have been edited, truncated, or overwritten by another run.
    pub fn revoke_pass(&mut self, history: &History) -> bool {
        if self.verdict != "passed" {
            return false;
        }
        let judgement = checker::judge(history, checker::STEPS_MAX);
        let is_same = self.operations == Some(history.operations.len() as u64) && judgement.witness.is_some();
        let (verdict, sentence) = match (judgement.verdict(), effects::check(history)) {
            (HistoryVerdict::Violation(violation), _) => {
                ("failed", format!("FAILED: the history is not linearizable: {violation}"))
            }
            (_, Err(why)) => ("failed", format!("FAILED: wrong effects: {why}")),
            (HistoryVerdict::Undecided { why }, _) => ("void", format!("void, a check is undecided: {why}")),
            _ if !is_same => ("void", "void, this is not the history that the run checked".to_owned()),
            _ => return false,
        };
        verdict.clone_into(&mut self.verdict);
        self.sentence = sentence;
        true
    }
}

/// Fields of a summary that the page shows unchanged.
const SETUP: [(&str, &str); 10] = [
    ("cluster", "cluster"),
    ("nodes", "nodes"),
    ("clients", "clients"),
    ("seed", "seed"),
    ("time_ms", "faults for (ms)"),
    ("duration_ms", "whole run (ms)"),
    ("resolved", "unknown at first, resolved"),
    ("recovery_ms", "every node served again after (ms)"),
    ("converged", "all nodes reached one state"),
    ("data", "data of the nodes"),
];

/// Returns the page.
pub fn html(facts: &Facts, history: &History) -> String {
    page::page(facts, history)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Action, Completion, Nemesis, Operation};

    fn operation(number: u64, outcome: Completion<Option<bool>>) -> Operation {
        Operation {
            process: number % 5,
            key: "k<1>".to_owned(),
            action: Action::Put { value: format!("{number}.\"1").into(), outcome },
            rev: Some(number),
            node: Some(1),
            token: None,
            call: number * 10_000_000,
            ret: number * 10_000_000 + 3_000_000,
        }
    }

    fn page() -> String {
        let mut operations: Vec<Operation> =
            (0..500).map(|n| operation(n, Completion::Ok(Some(true)))).collect();
        operations.push(operation(77, Completion::Fail));
        operations.push(operation(78, Completion::Info));
        let cut = Nemesis {
            f: "partition".to_owned(),
            value: Some("partition [1]|[2, 3] & more".to_owned()),
            call: 1_000_000_000,
            ret: Some(2_000_000_000),
        };
        let facts = Facts {
            verdict: "failed".to_owned(),
            sentence: "FAILED: key k<1>: process 2: put \"77.1\" is lost".to_owned(),
            setup: vec![("seed".to_owned(), "7".to_owned())],
            faults: vec![("partition".to_owned(), 1)],
            absent: vec!["kill".to_owned()],
            repeat: "jepsen-tests sim --seed 7".to_owned(),
            ..Facts::default()
        };
        html(&facts, &History { operations, nemeses: vec![cut], ..History::default() })
    }

    #[test]
    fn the_page_tells_all_and_brings_all_it_needs() {
        let page = page();
        for part in
            ["FAILED: key k&lt;1&gt;", "[1]|[2, 3] &amp; more", "sim --seed 7", "<b>502</b>", "<svg", "kill"]
        {
            assert!(page.contains(part), "{part} is missing");
        }
        for foreign in ["<script", "http://", "https://", "<link", "src=", "k<1>", "NaN", "inf\""] {
            assert!(!page.contains(foreign), "{foreign} is in the page");
        }
    }

    #[test]
    fn every_element_that_is_opened_is_closed() {
        let page = page();
        for element in
            ["svg", "g", "table", "tr", "td", "th", "section", "details", "figure", "text", "title"]
        {
            let opened =
                page.matches(&format!("<{element}>")).count() + page.matches(&format!("<{element} ")).count();
            assert_eq!(opened, page.matches(&format!("</{element}>")).count(), "{element}");
        }
    }

    #[test]
    fn a_summary_tells_the_facts() {
        let summary = serde_json::json!({
            "verdict": "void", "reason": "too short", "seed": 5, "nodes": 3, "cluster": "simulation",
            "asked": ["kill", "loss"], "faults": {"loss": 2}, "recovery_ms": null, "repeat": "again"
        });
        let facts = Facts::of_summary(&summary);
        assert_eq!(facts.sentence, "void, this run proves nothing: too short");
        assert_eq!((facts.faults, facts.absent), (vec![("loss".to_owned(), 2)], vec!["kill".to_owned()]));
        assert_eq!(facts.setup[0], ("cluster".to_owned(), "simulation".to_owned()));
        assert_eq!(facts.setup.len(), 3);
    }

    #[test]
    fn a_run_without_an_operation_has_a_page_too() {
        let page = html(&Facts { verdict: "void".to_owned(), ..Facts::default() }, &History::default());
        assert!(page.contains("</html>") && !page.contains("NaN"));
    }
}
