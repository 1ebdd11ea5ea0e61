//! Helpers of the tests in `metrics`.

use std::collections::BTreeMap;

use crate::support::http::request;
use crate::support::process::Client;

/// Returns the values of the samples, by their name with its labels.
pub(crate) fn samples(text: &str) -> BTreeMap<&str, f64> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.rsplit_once(' '))
        .map(|(name, value)| (name, value.parse().unwrap()))
        .collect()
}

/// Returns the sum of all series of a metric, or `None` if it has none.
pub(crate) async fn total(client: &Client, port: u16, name: &str) -> Option<f64> {
    let (_, answer) = request(client, port, "GET", "/metrics", "").await;
    let samples = samples(answer.split_once("\r\n\r\n").unwrap().1);
    let series = samples.iter().filter(|(series, _)| series.split('{').next() == Some(name));
    series.map(|(_, value)| *value).reduce(|sum, value| sum + value)
}
