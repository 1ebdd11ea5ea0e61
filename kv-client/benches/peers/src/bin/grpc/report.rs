//! Table of all figures, with the bars for our store.

use kv_bench::median::median;
use serde::Serialize;

use crate::cluster::Server;

/// Figure of one server.
#[derive(Clone, Debug, Serialize)]
pub struct Figure {
    pub what: String,
    pub bar: Bar,
    pub value: f64,
}

/// Bar for our store.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Bar {
    None,
    /// Only the comparison with the baseline counts. More is better.
    Baseline,
    /// Minimum ratio to etcd.
    AtLeast(f64),
    /// Maximum ratio to etcd.
    AtMost(f64),
    /// Upper bound.
    Below(f64),
}

impl Figure {
    pub fn new(what: String, bar: Bar, value: f64) -> Self {
        Self { what, bar, value }
    }
}

/// Figure with the round and the server to which it belongs.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    pub server: Server,
    pub round: usize,
    #[serde(flatten)]
    pub figure: Figure,
}

/// Returns the table as Markdown: medians over the rounds, and medians of the ratios of single rounds.
pub fn table(samples: &[Sample]) -> String {
    let mut table =
        "| through gRPC | ours | baseline | etcd | ours / baseline | ours / etcd | aim | |\n".to_owned();
    table += "|---|---|---|---|---|---|---|---|\n";
    let mut done: Vec<&str> = Vec::new();
    for Sample { figure: Figure { what, bar, .. }, .. } in samples {
        if !done.contains(&what.as_str()) {
            done.push(what);
            let of_figure: Vec<_> = samples.iter().filter(|sample| sample.figure.what == *what).collect();
            table += &line(what, *bar, &of_figure);
        }
    }
    table
}

/// Returns the line of one figure, whose samples these are.
fn line(what: &str, bar: Bar, samples: &[&Sample]) -> String {
    let of = |server| samples.iter().filter(move |sample| sample.server == server);
    let median_of = |server| median(of(server).map(|sample| sample.figure.value).collect());
    let ratios_to = |server| -> Vec<f64> {
        let ratio = |ours: &&Sample| {
            let other = of(server).find(|other| other.round == ours.round)?;
            Some(ours.figure.value / other.figure.value)
        };
        of(Server::Ours).filter_map(ratio).collect()
    };
    let to_etcd = median(ratios_to(Server::Etcd));
    let (aim, holds) = match bar {
        Bar::None | Bar::Baseline => (String::new(), None),
        Bar::AtLeast(bar) => (format!(">= {bar} x etcd"), to_etcd.map(|ratio| ratio >= bar)),
        Bar::AtMost(bar) => (format!("<= {bar} x etcd"), to_etcd.map(|ratio| ratio <= bar)),
        Bar::Below(bar) => (format!("<= {bar}"), median_of(Server::Ours).map(|ours| ours <= bar)),
    };
    let to_baseline = ratios_to(Server::Baseline);
    let is_worse = |ratio: &f64| match bar {
        Bar::None => false,
        Bar::Baseline | Bar::AtLeast(_) => *ratio < 1.0 - BASELINE_MARGIN,
        Bar::AtMost(_) | Bar::Below(_) => *ratio > 1.0 + BASELINE_MARGIN,
    };
    let verdict = match holds {
        _ if !to_baseline.is_empty() && to_baseline.iter().all(is_worse) => "**worse than the baseline**",
        Some(true) => "holds",
        Some(false) => "**missed**",
        None => "",
    };
    let text =
        |value: Option<f64>, digits: usize| value.map_or("-".to_owned(), |it| format!("{it:.digits$}"));
    let [ours, baseline, etcd] =
        [Server::Ours, Server::Baseline, Server::Etcd].map(|it| text(median_of(it), 1));
    let [to_baseline, to_etcd] = [median(to_baseline), to_etcd].map(|ratio| text(ratio, 2));
    format!("| {what} | {ours} | {baseline} | {etcd} | {to_baseline} | {to_etcd} | {aim} | {verdict} |\n")
}

/// Share by which a figure must be worse than the baseline in every round to be marked.
const BASELINE_MARGIN: f64 = 0.15;

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(server: Server, round: usize, value: f64) -> Sample {
        Sample { server, round, figure: Figure::new("puts".to_owned(), Bar::AtLeast(2.0), value) }
    }

    #[test]
    fn a_ratio_is_one_of_a_single_round() {
        let samples = [
            sample(Server::Ours, 0, 30.0),
            sample(Server::Etcd, 0, 10.0),
            sample(Server::Etcd, 1, 100.0),
            sample(Server::Ours, 1, 150.0),
            sample(Server::Ours, 2, 900.0),
        ];
        let table = table(&samples);
        let row = table.lines().last().unwrap();
        assert_eq!(row, "| puts | 150.0 | - | 55.0 | - | 2.25 | >= 2 x etcd | holds |");
    }

    #[test]
    fn a_figure_is_worse_than_the_baseline_only_if_every_round_is() {
        let mut samples = vec![sample(Server::Ours, 0, 70.0), sample(Server::Baseline, 0, 100.0)];
        assert!(table(&samples).contains("worse than the baseline"));
        samples.extend([sample(Server::Ours, 1, 90.0), sample(Server::Baseline, 1, 100.0)]);
        assert!(!table(&samples).contains("worse than the baseline"));
    }
}
